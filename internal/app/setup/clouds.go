package setup

import (
	"net/url"
	"regexp"
	"strings"
)

// Clouds with their own archive, and identities for machines.

// dicomRole grants the role on one DICOM service. Without an id az would grant it on the whole
// subscription, so everything is one command. Names differ in case from those in the URL.
const dicomRole = `if id=$(az resource list --resource-type Microsoft.HealthcareApis/workspaces/dicomservices --query "[].id" --output tsv | ` +
	`grep -i '/workspaces/{workspace}/dicomservices/{service}$'); then az role assignment create --role "DICOM Data Owner" --scope "$id" --assignee {assignee}; ` +
	`else echo "Nothing was granted: the DICOM service is not in this subscription. Select another with az account set." >&2; false; fi`

var (
	azureArchive = questions{
		{
			Name: "url", Kind: URL, Ask: "service URL of the DICOM service, with its version", Such: "https://hospital-pacs.dicom.azurehealthcareapis.com/v2/",
			Finds: regexp.MustCompile(`(?i)^https://(?P<workspace>[a-z0-9]+)-(?P<service>[a-z0-9-]+)\.dicom\.azurehealthcareapis\.(?:com|us)(?:[:/]|$)`),
			Tells: azureCloud,
		},
		authority,
		{Name: "scope", Quiet: true, Ask: "audience of the DICOM service, with /.default", Such: publicScope, Default: "{public-scope}"},
	}
	entra = ask(azureArchive, questions{
		{Name: "tenant", Ask: "directory (tenant) id", Such: "11111111-2222-3333-4444-555555555555", Instead: "token-endpoint"},
		{Name: "client-id", Ask: "application (client) id of the app registration", Such: "66666666-7777-8888-9999-000000000000", Tells: as("assignee")},
		endpoint("{login}/{tenant}/oauth2/v2.0/token"),
	})
	azureMachine = with(server, keys{"ProviderType": "azuremanagedidentity", "Scope": "{scope}"})
	dicomAccess  = Step{
		Do:  "at the DICOM service, under Access control (IAM), give this identity the role DICOM Data Owner, or DICOM Data Reader if Orthanc only reads",
		Run: dicomRole, If: "service",
	}

	azure = Provider{Name: "azure", Title: "Azure Health Data Services", Ways: []Way{
		{
			Name: "secret", Title: "a client secret of an app registration (its Value, not its ID)",
			Ask: ask(entra, secretAsked), Server: with(client, secretKeys),
			Grant: []Step{{Do: "create the secret under App registrations, {client-id}, Certificates & secrets"}, dicomAccess},
		},
		{
			Name: "certificate", Title: "a certificate of an app registration",
			Ask: ask(entra, questions{
				{Name: "private-key-file", Kind: File, Ask: "private key with its certificate (PEM or PFX)", Such: "/etc/orthanc/entra.pem", Tells: as("certificate")},
				{Name: "assertion-certificate-file", Kind: File, Optional: true, Quiet: true, Ask: "its certificate, if it is in a separate file", Such: "/etc/orthanc/entra.crt", Tells: as("certificate")},
				keyPassword,
			}),
			Server: with(client, keys{
				"PrivateKeyFile": "{private-key-file}", "PrivateKeyPasswordFile": "{private-key-password-file}", "AssertionCertificateFile": "{assertion-certificate-file}",
			}),
			Grant: []Step{
				{Do: "upload the certificate, without its key, to the app registration", Run: "openssl x509 -in {certificate} -out orthanc.crt && az ad app credential reset --id {client-id} --cert @orthanc.crt --append"},
				dicomAccess,
			},
		},
		{
			Name: "federation", Title: "a token that another provider writes to a file, such as Kubernetes",
			Ask:    ask(entra, questions{{Name: "assertion-file", Kind: File, Ask: "file with the workload's token", Such: "/var/run/secrets/azure/tokens/azure-identity-token"}}),
			Server: with(client, keys{"AssertionFile": "{assertion-file}"}),
			Grant: []Step{
				{Do: "let the app registration trust that token; ISSUER and SUBJECT are its claims iss and sub", Run: `az ad app federated-credential create --id {client-id} --parameters '{"name": "orthanc", "issuer": "ISSUER", "subject": "SUBJECT", "audiences": ["api://AzureADTokenExchange"]}'`},
				dicomAccess,
			},
		},
		{
			Name: "managed-identity", Title: "the identity that Azure gives to this machine",
			Ask: azureArchive, Server: azureMachine,
			Grant: []Step{
				{
					Do:  "switch the machine's identity on (for an app: az webapp identity assign, az containerapp identity assign); the command prints the identity's id, which is the ASSIGNEE of the role",
					Run: "az vm identity assign --resource-group GROUP --name VM",
				},
				dicomAccess,
			},
		},
		{
			Name: "user-assigned-identity", Title: "a user-assigned identity of this machine",
			Ask: ask(azureArchive, questions{
				{Name: "identity-client-id", Ask: "client id of the identity", Such: "66666666-7777-8888-9999-000000000000", Tells: as("assignee")},
			}),
			Server: with(azureMachine, keys{"ManagedIdentity": keys{"ClientId": "{identity-client-id}"}}),
			Grant: []Step{
				{Do: "assign the identity to the machine", Run: "az vm identity assign --resource-group GROUP --name VM --identities IDENTITY"},
				dicomAccess,
			},
		},
	}}
)

const publicScope = "https://dicom.healthcareapis.azure.com/.default"

// azureCloud returns the login host for an archive, and the scope if Microsoft documents it. For
// Azure Government it does not.
func azureCloud(archive string) Answers {
	if u, err := url.Parse(archive); err == nil && strings.HasSuffix(strings.ToLower(u.Hostname()), ".azurehealthcareapis.us") {
		return Answers{"login": "https://login.microsoftonline.us"}
	}
	return Answers{"login": "https://login.microsoftonline.com", "public-scope": publicScope}
}

var (
	googleArchive = questions{{
		Name: "url", Kind: URL, Ask: "URL of the DICOM store, with dicomWeb at its end",
		Such:  "https://healthcare.googleapis.com/v1/projects/hospital/locations/europe-west3/datasets/images/dicomStores/pacs/dicomWeb/",
		Finds: regexp.MustCompile(`/projects/(?P<project>[^/]+)/locations/(?P<location>[^/]+)/datasets/(?P<dataset>[^/]+)/dicomStores/(?P<store>[^/]+)/dicomWeb`),
	}, authority}
	googleServer = with(server, keys{"ProviderType": "google"})
	storeRole    = "gcloud healthcare dicom-stores add-iam-policy-binding {store} --project={project} --location={location} --dataset={dataset} --role=roles/healthcare.dicomEditor --member="
	accountRole  = Step{Do: "let the service account use the DICOM store; roles/healthcare.dicomViewer is enough if Orthanc only reads", Run: storeRole + "serviceAccount:{email}"}

	google = Provider{Name: "google", Title: "Google Cloud Healthcare", Ways: []Way{
		{
			Name: "service-account", Title: "the key of a service account",
			Ask: ask(googleArchive, questions{{
				Name: "service-account-file", Kind: File, Ask: "key of the service account, as the console writes it", Such: "/etc/orthanc/google.key",
				Finds: regexp.MustCompile(`"client_email":\s*"(?P<email>[^"\s]+)"`), Strict: true,
			}}),
			Server: with(googleServer, keys{"ServiceAccountFile": "{service-account-file}"}), Grant: []Step{accountRole},
		},
		{
			Name: "machine", Title: "the account that Google gives to this machine",
			Ask: googleArchive, Server: googleServer,
			Grant: []Step{
				{Do: "a virtual machine needs the access scope cloud-platform or cloud-healthcare"},
				{Do: "find the e-mail address of the machine's service account", Run: "gcloud compute instances describe VM --project={project} --zone=ZONE --format='value(serviceAccounts[].email)'"},
				{Do: "let that account use the DICOM store", Run: storeRole + "serviceAccount:EMAIL"},
			},
		},
		{
			Name: "machine-account", Title: "one of several accounts of this machine",
			Ask:    ask(googleArchive, questions{{Name: "service-account", Ask: "e-mail address of the account", Such: "orthanc@hospital.iam.gserviceaccount.com", Finds: regexp.MustCompile(`^(?P<email>\S+@\S+)$`), Strict: true}}),
			Server: with(googleServer, keys{"ServiceAccount": "{service-account}"}), Grant: []Step{accountRole},
		},
		{
			Name: "external-account", Title: "a workload identity pool, for a machine elsewhere",
			Ask: ask(googleArchive, questions{{
				Name: "external-account-file", Kind: File, Ask: "configuration of the pool, as gcloud writes it", Such: "/etc/orthanc/google.pool",
				Finds: regexp.MustCompile(`/serviceAccounts/(?P<email>[^:"\s]+):generateAccessToken`),
			}}),
			Server: with(googleServer, keys{"ExternalAccountFile": "{external-account-file}"}),
			Grant: []Step{
				{
					Do:  "let this workload use the service account; SUBJECT is what the pool maps to google.subject",
					Run: "gcloud iam service-accounts add-iam-policy-binding {email} --role=roles/iam.workloadIdentityUser --member=principal://iam.googleapis.com/projects/NUMBER/locations/global/workloadIdentityPools/POOL/subject/SUBJECT",
				},
				accountRole,
			},
		},
		{
			Name: "authorized-user", Title: "a signed-in user, for tests only",
			Ask: ask(googleArchive, questions{{
				Name: "authorized-user-file", Kind: File, Ask: "credentials that gcloud auth application-default login has written", Such: "/etc/orthanc/google.user",
			}}),
			Server: with(googleServer, keys{"AuthorizedUserFile": "{authorized-user-file}"}),
			Grant:  []Step{{Do: "let that user use the DICOM store", Run: storeRole + "user:EMAIL"}},
		},
	}}
)

// storePolicy allows what Orthanc does, on one data store. Each store has its own policy, so that
// a second command does not replace the first policy.
const storePolicy = `--policy-name orthanc-{datastore} --policy-document '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", ` +
	`"Action": ["medical-imaging:StoreDICOM", "medical-imaging:StoreDICOMStudy", "medical-imaging:SearchDICOM*", "medical-imaging:GetDICOM*"], ` +
	`"Resource": ["arn:aws:medical-imaging:{region}:*:datastore/{datastore}", "arn:aws:medical-imaging:{region}:*:datastore/{datastore}/*"]}]}'`

var (
	dataStore = questions{{
		Name: "url", Kind: URL, Ask: "URL of the data store", Such: "https://dicom-medical-imaging.eu-west-1.amazonaws.com/datastore/0123456789abcdef0123456789abcdef/",
		Finds: regexp.MustCompile(`//dicom-medical-imaging\.(?P<region>[a-z0-9-]+)\.amazonaws\.com/datastore/(?P<datastore>[0-9a-z]{32})(?:/|$)`),
	}, authority}
	awsArchive = ask(dataStore, questions{
		{Name: "region", Ask: "region of the data store (us-east-1, us-west-2, ap-southeast-2, eu-west-1 or eu-west-2)", Such: "eu-west-1"},
	})
	awsServer = with(server, keys{"ProviderType": "aws", "Region": "{region}"})
	roleARN   = Question{
		Name: "role-arn", Ask: "ARN of the role", Such: "arn:aws:iam::123456789012:role/orthanc",
		Finds: regexp.MustCompile(`^arn:[a-z-]+:iam::[0-9]{12}:role/(?:.*/)?(?P<role>[^/]+)$`), Strict: true,
	}
	namedRole = func(q Question) Question {
		q.Optional, q.Ask = true, "ARN of that role, so that instances with the same one share its sessions"
		return q
	}(roleARN)
	rolePolicy = Step{Do: "let the role use the data store", Run: "aws iam put-role-policy --role-name {role} " + storePolicy}
	userPolicy = Step{Do: "let the user to whom the keys belong use the data store", Run: "aws iam put-user-policy --user-name USER " + storePolicy}

	aws = Provider{Name: "aws", Title: "AWS HealthImaging", Ways: []Way{
		{
			Name: "instance-profile", Title: "the role that EC2, ECS or EKS gives to what runs there",
			Ask: ask(awsArchive, questions{namedRole}), Server: with(awsServer, keys{"UseInstanceProfile": true, "RoleArn": "{role-arn}"}),
			Grant: []Step{{Do: "give the machine a role: an instance profile (EC2), a task role (ECS), a pod identity (EKS)"}, rolePolicy},
		},
		{
			Name: "keys", Title: "a long-term access key",
			Ask: ask(awsArchive, questions{
				{Name: "access-key-id", Ask: "access key id", Such: "AKIAIOSFODNN7EXAMPLE"},
				{Name: "secret-access-key-file", Kind: Secret, Ask: "secret access key", Such: "/etc/orthanc/archive.secret", Default: "{folder}/{name}.secret"},
			}),
			Server: with(awsServer, keys{"AccessKeyId": "{access-key-id}", "SecretAccessKeyFile": "{secret-access-key-file}"}), Grant: []Step{userPolicy},
		},
		{
			Name: "profile", Title: "a profile of the file that AWS's tools use",
			Ask:    ask(awsArchive, questions{{Name: "profile", Ask: "name of the profile, as the user that runs Orthanc has it", Such: "orthanc"}}),
			Server: with(awsServer, keys{"Profile": "{profile}"}), Grant: []Step{userPolicy},
		},
		{
			Name: "web-identity", Title: "a role, for a token that another provider writes to a file",
			Ask: ask(awsArchive, questions{
				{Name: "web-identity-token-file", Kind: File, Ask: "file with that token", Such: "/var/run/secrets/tokens/aws"}, roleARN,
			}),
			Server: with(awsServer, keys{"WebIdentityTokenFile": "{web-identity-token-file}", "RoleArn": "{role-arn}"}),
			Grant:  []Step{{Do: "the role's trust policy must allow sts:AssumeRoleWithWebIdentity to the token's issuer, audience and subject (iss, aud, sub)"}, rolePolicy},
		},
		{
			Name: "oidc", Title: "a client of your own identity provider (OIDC), without AWS keys",
			Ask: ask(dataStore, anyToken, secretAsked), Server: with(client, secretKeys),
			Grant: []Step{
				{
					Do:  "check that the data store has a Lambda authorizer for the provider's tokens. It is set when the data store is created (--lambda-authorizer-arn), later only by AWS Support",
					Run: "aws medical-imaging get-datastore --region {region} --datastore-id {datastore} --query datastoreProperties.lambdaAuthorizerArn",
				},
				{Do: "let the role that the authorizer returns use the data store", Run: "aws iam put-role-policy --role-name ROLE " + storePolicy},
				{Do: "let the provider issue JWTs with the claims exp and iat. HealthImaging accepts them for at most 12 hours"},
			},
		},
	}}
)
