// Package aws authenticates requests to AWS HealthImaging and ElastiCache. It obtains AWS
// credentials and signs requests with them (Signature Version 4), for services that are used
// without a bearer token.
//
// To sign the requests of an HTTP client, register a [Source] with a token manager, and put a
// [Transport] below the manager's transport:
//
//	sessions, err := aws.NewSource(aws.Config{Platform: true})
//	...
//	signer, err := aws.NewTransport(aws.TransportConfig{Region: "eu-west-1"})
//	...
//	source, err := manager.SetServer(tokens.Server{Name: "archive", URL: datastoreURL, Account: sessions})
//	...
//	client := &http.Client{Transport: source.Transport(signer)}
//
// To share the session between processes, also set that server's EncryptionKey, and its
// Client.ClientID to [Source.Principal]. A session without a principal cannot be shared.
//
// A session is a set of AWS credentials: an access key, its secret and usually a session token. A
// Source obtains sessions from static keys, a profile, STS, or the credential service of ECS, EKS
// or EC2. It returns each session as a [provider.Response], so package tokens treats it like a
// token: the session is cached, refreshed early, encrypted, shared by a fleet, and replaced if the
// archive rejects it.
//
// The Transport finds the session in the Authorization header, where a token would be, and replaces
// it with a signature. It must be the last transport to modify a request, so that the signature
// covers the request as it is sent, and each retry is signed again.
//
// [CheckURL] and [Limits] report, without network access, what HealthImaging does not support.
package aws
