package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"

	"orthanc-oauth/internal/domain/orthanc"
)

// These are numbers of global properties in Orthanc's database.
const (
	serversProperty = 5468 // The DICOMweb plugin stores its servers here. This plugin only reads it.
	backupsProperty = 7947 // This plugin stores the servers that it has replaced here.
)

// serverDB protects the DICOMweb servers that an operator keeps in Orthanc's database
// (DicomWeb.ServersInDatabase). The database has the only copy of such a server, and the REST
// interface does not return its password. So before an OAuth server takes the same name, the stored
// entry is copied to a second property, where it also survives a crash.
//
// A nil serverDB represents an Orthanc that keeps its servers in memory, and has no backups. A
// serverDB is not safe for concurrent use.
type serverDB struct {
	properties orthanc.Properties
	backups    map[string]json.RawMessage // by name; nil until they have been read
	unsaved    bool                       // backups differs from the database
}

// Servers returns the entries that the DICOMweb plugin has stored, by name. Each is a valid
// body for a PUT.
func (d *serverDB) Servers() (map[string]json.RawMessage, error) {
	return d.readServers(serversProperty)
}

// BackUp copies the stored entry of a server that is about to be replaced.
func (d *serverDB) BackUp(name string) error {
	if d == nil {
		return nil
	}
	stored, err := d.Servers()
	if err = cmp.Or(err, d.loadBackups()); err != nil || stored[name] == nil {
		return err
	}
	d.backups[name], d.unsaved = stored[name], true
	// A read-only Orthanc must still get our server, and its database loses nothing. After any
	// other failure the backup is in memory, and Prune saves it.
	_ = d.saveBackups()
	return nil
}

// Original returns the entry that our server of this name has replaced, or nil.
func (d *serverDB) Original(name string) (json.RawMessage, error) {
	if d == nil {
		return nil, nil
	}
	err := d.loadBackups()
	return d.backups[name], err
}

// Prune drops the backups of names that none of our servers holds any more: the entry was
// restored, or the operator has deleted or overwritten the server of that name.
func (d *serverDB) Prune(current map[string]dicomWebServer) error {
	if d == nil {
		return nil
	}
	if err := d.loadBackups(); err != nil {
		return err
	}
	before := len(d.backups)
	maps.DeleteFunc(d.backups, func(name string, _ json.RawMessage) bool { return !current[name].isOurs() })
	d.unsaved = d.unsaved || len(d.backups) != before
	_ = d.saveBackups() // The next pass tries again. Our servers work meanwhile.
	return nil
}

func (d *serverDB) loadBackups() (err error) {
	if d.backups == nil {
		d.backups, err = d.readServers(backupsProperty)
	}
	return err
}

func (d *serverDB) saveBackups() error {
	if !d.unsaved {
		return nil
	}
	err := d.properties.SetGlobalProperty(backupsProperty, string(encodeJSON(d.backups)))
	d.unsaved = err != nil
	return err
}

// readServers parses a property that holds servers by name. A corrupt property counts as empty,
// as it does for the DICOMweb plugin.
func (d *serverDB) readServers(property int) (map[string]json.RawMessage, error) {
	text, err := d.properties.GlobalProperty(property)
	if err != nil {
		return nil, fmt.Errorf("cannot read the DICOMweb servers in Orthanc's database, so the OAuth servers cannot be changed; check that the database is running: %w", err)
	}
	var servers map[string]json.RawMessage
	if json.Unmarshal([]byte(text), &servers) != nil || servers == nil {
		servers = map[string]json.RawMessage{}
	}
	return servers, nil
}
