package config

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestGivesFileAnotherClient(t *testing.T) {
	type object = map[string]any
	folder := t.TempDir()
	file, otherFile := filepath.Join(folder, "a.secret"), filepath.Join(folder, "b.secret")
	for _, name := range []string{file, otherFile} {
		if err := os.WriteFile(name, []byte("a-client-secret-of-some-length"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	server := func(changes object) object {
		s := object{"Url": "https://pacs.example.com/", "TokenEndpoint": "https://old.example.com/token", "ClientId": "old", "ClientSecretFile": file}
		maps.Copy(s, changes)
		maps.DeleteFunc(s, func(_ string, value any) bool { return value == nil })
		return s
	}
	parse := func(servers object) *Config {
		text, err := json.Marshal(object{"Servers": servers})
		if err != nil {
			t.Fatal(err)
		}
		conf, _ := Parse(text, Options{}) // Some cases are invalid.
		return conf
	}
	const elsewhere = "https://new.example.com/token"
	same, moved := server(nil), server(object{"TokenEndpoint": elsewhere})
	for name, c := range map[string]struct {
		servers object
		want    bool
	}{
		"another endpoint":            {object{"a": moved, "b": same}, true},
		"only for the second server":  {object{"a": same, "b": moved}, true},
		"another client":              {object{"a": server(object{"ClientId": "new"})}, true},
		"an issuer":                   {object{"a": server(object{"TokenEndpoint": nil, "Issuer": "https://new.example.com"})}, true},
		"a new server":                {object{"a": same, "c": moved}, true},
		"another spelling":            {object{"c": server(object{"ClientId": "new", "ClientSecretFile": folder + "/./a.secret"})}, true},
		"an error elsewhere":          {object{"a": moved, "b": server(object{"Url": 5})}, true},
		"an error hides the file":     {object{"a": server(object{"ClientId": "new", "ClientSecretFile": 5})}, true},
		"nothing changes":             {object{"a": same, "b": same}, false},
		"another scope and archive":   {object{"a": server(object{"Scope": "other", "Url": "https://other.example.com/"})}, false},
		"renamed":                     {object{"c": same}, false},
		"another client with its own": {object{"a": server(object{"ClientId": "new", "ClientSecretFile": otherFile}), "b": same}, false},
		"only an error":               {object{"a": same, "b": server(object{"Url": 5})}, false},
	} {
		if got := parse(object{"a": same, "b": same}).GivesFileAnotherClient(parse(c.servers), file); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
