package main

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// cloudTool is a fake command of a cloud provider's CLI. The tests have no cloud accounts, so the
// test binary plays these programs and validates arguments as the real ones do.
type cloudTool struct {
	options map[string]string // value patterns by option name; a name that starts with ! is required, and "" is the positional argument
	// run returns the command's output and the resources to which it grants access.
	run func(given map[string]string) (printed, granted string, err error)
}

// These environment variables control the fake tools.
const (
	toolsLog   = "ORTHANC_OAUTH_TEST_TOOLS_LOG"
	toolsEmpty = "ORTHANC_OAUTH_TEST_TOOLS_EMPTY" // if set, queries find nothing
)

const (
	guidPattern  = `[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`
	subscription = "/subscriptions/99999999-0000-0000-0000-000000000000"
	dicomService = subscription + "/resourceGroups/radiology/providers/Microsoft.HealthcareApis/workspaces/Hospital/dicomservices/PACS"
	emailPattern = `[^@\s]+@[^@\s]+\.[^@\s]+`
	policyName   = `[\w+=,.@-]{1,128}`
)

var cloudTools = map[string]cloudTool{
	// Azure/azure-cli, azure/cli/command_modules: resource/_params.py, "resource list"
	"az resource list": {
		map[string]string{"--resource-type": `[\w.]+(/\w+)+`, "--query": `\[.*\]\.id`, "--output": "tsv"},
		func(given map[string]string) (string, string, error) {
			if os.Getenv(toolsEmpty) != "" || given["--query"] != "[].id" { // this fake supports no filter; a real one is case-sensitive and would miss the service
				return "", "", nil
			}
			return strings.Join([]string{dicomService + "2", dicomService, strings.ReplaceAll(dicomService, "Hospital", "Hospital2")}, "\n"), "", nil
		},
	},
	// role/_params.py, "role assignment create". In role/custom.py, create_role_assignment requires
	// one assignee, and _build_role_scope treats an empty scope as the whole subscription.
	"az role assignment create": {
		map[string]string{"!--role": "DICOM Data Owner", "--scope": ".*", "!--assignee": guidPattern},
		func(given map[string]string) (string, string, error) {
			if given["--scope"] == "" {
				return "", subscription, nil
			}
			return "", given["--scope"], nil
		},
	},
	// role/_params.py, "ad app credential reset". It must get only the certificate, not the key.
	// Without --append it removes the other credentials, and without a certificate it creates a
	// password.
	"az ad app credential reset": {
		map[string]string{"!--id": guidPattern, "!--cert": "@.+", "!--append": ""},
		func(given map[string]string) (string, string, error) {
			text, err := os.ReadFile(given["--cert"][1:])
			if err != nil {
				return "", "", err
			}
			block, rest := pem.Decode(text)
			if block == nil || block.Type != "CERTIFICATE" || len(rest) > 0 {
				return "", "", errors.New("want a certificate alone")
			}
			_, err = x509.ParseCertificate(block.Bytes)
			return "", "", err
		},
	},
	// role/_params.py, "ad app federated-credential"; Microsoft Graph, federatedIdentityCredential
	"az ad app federated-credential create": {
		map[string]string{"!--id": guidPattern, "!--parameters": `\{.*\}`},
		func(given map[string]string) (string, string, error) {
			var p struct {
				Name, Issuer, Subject string
				Audiences             []string
			}
			if err := json.Unmarshal([]byte(given["--parameters"]), &p); err != nil || p.Name == "" || p.Issuer == "" || p.Subject == "" || len(p.Audiences) != 1 {
				return "", "", fmt.Errorf("%+v, %w", p, err)
			}
			return "", "", nil
		},
	},
	// vm/_params.py, "vm identity assign"
	"az vm identity assign": {options: map[string]string{"!--resource-group": `[\w.()-]+`, "!--name": `[\w.-]+`, "--identities": `.+`}},

	// google-cloud-sdk 528, lib/surface/healthcare/dicom_stores/add_iam_policy_binding.yaml;
	// lib/googlecloudsdk/command_lib/iam/iam_util.py, AddMemberFlag
	"gcloud healthcare dicom-stores add-iam-policy-binding": {
		map[string]string{"": `[\w.-]+`, "!--project": `[a-z][a-z0-9-]+`, "!--location": `[a-z0-9-]+`, "!--dataset": `[\w.-]+`, "!--role": `roles/healthcare\.dicomEditor`, "!--member": `(user|serviceAccount):` + emailPattern},
		func(given map[string]string) (string, string, error) {
			return "", fmt.Sprintf("projects/%s/locations/%s/datasets/%s/dicomStores/%s", given["--project"], given["--location"], given["--dataset"], given[""]), nil
		},
	},
	// lib/surface/iam/service_accounts/add_iam_policy_binding.yaml; a member is one identity of
	// the pool, while a principalSet is many (cloud.google.com/iam/docs/principal-identifiers)
	"gcloud iam service-accounts add-iam-policy-binding": {
		options: map[string]string{"": emailPattern, "!--role": `roles/iam\.workloadIdentityUser`, "!--member": `principal://iam\.googleapis\.com/projects/\d+/locations/global/workloadIdentityPools/[a-z0-9-]+/subject/.+`},
	},
	// lib/surface/compute/instances/describe.py
	"gcloud compute instances describe": {options: map[string]string{"": `[a-z][a-z0-9-]*`, "--project": `[a-z][a-z0-9-]+`, "--zone": `[a-z0-9-]+`, "--format": `value\([\w.\[\]]+\)`}},

	// botocore 1.43, data/iam/2010-05-08/service-2.json
	"aws iam put-role-policy": {map[string]string{"!--role-name": `[\w+=,.@-]{1,64}`, "!--policy-name": policyName, "!--policy-document": `.+`}, policyResources},
	"aws iam put-user-policy": {map[string]string{"!--user-name": `[\w+=,.@-]{1,128}`, "!--policy-name": policyName, "!--policy-document": `.+`}, policyResources},
	// data/medical-imaging/2023-07-19/service-2.json
	"aws medical-imaging get-datastore": {options: map[string]string{"!--datastore-id": `[0-9a-z]{32}`, "--region": `[a-z]+-[a-z]+-\d`, "--query": `datastoreProperties\.lambdaAuthorizerArn`}},

	// keycloak/keycloak, client/admin/cli/commands/CreateCmd.java and AbstractRequestCmd.java;
	// org/keycloak/representations/idm/ClientRepresentation.java
	"kcadm.sh create clients": {options: map[string]string{"!-r": `[\w.-]+`, "!-s": `(clientId=[\w.-]+|(publicClient|standardFlowEnabled|serviceAccountsEnabled)=(true|false)|clientAuthenticatorType=client-(secret|jwt))`}},

	"harm": {}, // the command that injected input tries to run
}

// policyResources returns the resources to which an AWS policy grants access.
func policyResources(given map[string]string) (string, string, error) {
	var policy struct {
		Statement []struct{ Resource []string }
	}
	err := json.Unmarshal([]byte(given["--policy-document"]), &policy)
	if err != nil || len(policy.Statement) != 1 {
		return "", "", fmt.Errorf("%s: %w", given["--policy-document"], err)
	}
	return "", strings.Join(policy.Statement[0].Resource, "\n"), nil
}

// runFakeCloudTool runs the fake tool named by args[0] and logs what it rejects or grants. It
// returns false if args[0] is not a fake tool.
func runFakeCloudTool(args []string, stdout io.Writer) bool {
	args = append([]string{filepath.Base(args[0])}, args[1:]...)
	if !slices.ContainsFunc(slices.Collect(maps.Keys(cloudTools)), func(name string) bool { return strings.Fields(name)[0] == args[0] }) {
		return false
	}
	printed, granted, err := runCloudCommand(args)
	notes := "refused " + fmt.Sprint(err) + "\n"
	if err == nil {
		fmt.Fprintln(stdout, printed)
		notes = ""
		for one := range strings.Lines(granted) {
			notes += "granted " + strings.TrimSpace(one) + "\n"
		}
	}
	if args[0] == "harm" {
		notes = "harm\n"
	}
	log, failed := os.OpenFile(os.Getenv(toolsLog), os.O_APPEND|os.O_WRONLY, 0)
	if failed == nil {
		_, failed = log.WriteString(notes)
	}
	if err != nil || failed != nil {
		os.Exit(exitFailed)
	}
	return true
}

// runCloudCommand validates a command line against cloudTools and runs it.
func runCloudCommand(args []string) (printed, granted string, err error) {
	words := len(args)
	for words > 0 && cloudTools[strings.Join(args[:words], " ")].options == nil {
		words--
	}
	tool, given := cloudTools[strings.Join(args[:words], " ")], make(map[string]string)
	if words == 0 {
		return "", "", fmt.Errorf("no such command: %q", args)
	}
	for i := words; i < len(args); i++ {
		name, value, isWhole := strings.Cut(args[i], "=")
		if !strings.HasPrefix(name, "-") {
			name, value, isWhole = "", args[i], true
		}
		pattern, known := tool.options[name]
		if !known {
			pattern, known = tool.options["!"+name]
		}
		if !known {
			return "", "", fmt.Errorf("no option %q in %q", name, args)
		}
		if !isWhole && pattern != "" {
			if i++; i == len(args) {
				return "", "", fmt.Errorf("%s wants a value", name)
			}
			value = args[i]
		}
		if !regexp.MustCompile(`^(?:` + pattern + `)$`).MatchString(value) {
			return "", "", fmt.Errorf("%s cannot be %q in %q", name, value, args)
		}
		given[name] = value
	}
	for name := range tool.options {
		if _, ok := given[strings.TrimPrefix(name, "!")]; !ok && (name == "" || name[0] == '!') {
			return "", "", fmt.Errorf("%s is missing in %q", name, args)
		}
	}
	if tool.run == nil {
		return "", "", nil
	}
	return tool.run(given)
}
