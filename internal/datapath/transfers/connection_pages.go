package transfers

import (
	"regexp"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/cause"
)

// Web servers report these faults of the connection with status 400, which otherwise blames the images.
var (
	certificateRejected = ofKind(cause.WrongTLS, archiveProblem(
		"the archive, or a proxy in front of it, rejects the client certificate",
		"check that the certificate in CertificateFile has not expired, allows client authentication, and comes with its intermediate certificates; "+
			"then ask the archive's operator whether its CA is trusted",
	))
	certificateRequired = ofKind(cause.WrongTLS, archiveProblem(
		"the archive, or a proxy in front of it, requires a client certificate",
		"set CertificateFile and CertificateKeyFile; if they are set, ask the archive's operator whether a proxy on the way ends TLS",
	))
	httpsRequired = ofKind(cause.WrongTLS, archiveProblem(
		"the archive, or a proxy in front of it, expects https but has received plain http",
		"use https in Url, and then resend any waiting studies, because a new Url holds them; "+
			"if Url already has https, ask the archive's operator to check its load balancer",
	))
)

// htmlTitleStart matches a page from its first byte to the text of its title.
const htmlTitleStart = `^(?:<!DOCTYPE[^>]*>)?\s*<html>\s*<head>\s*<title>`

// connectionPages recognizes the built-in responses of web servers to these faults. Each pattern begins at the start
// of the body. An archive may quote the same words when it refuses an image, and that image would then be resent
// forever instead of being held. The table is read-only.
var connectionPages = []struct {
	pattern     *regexp.Regexp
	explanation *problem.Problem
}{
	// nginx
	{regexp.MustCompile(htmlTitleStart + `400 The SSL certificate error<`), certificateRejected},
	{regexp.MustCompile(htmlTitleStart + `400 No required SSL certificate was sent<`), certificateRequired},
	{regexp.MustCompile(htmlTitleStart + `400 The plain HTTP request was sent to HTTPS port<`), httpsRequired},
	// Apache
	{regexp.MustCompile(htmlTitleStart + `400 Bad Request<(?s:.*)\nReason: You're speaking plain HTTP to an SSL-enabled server port`), httpsRequired},
	// Go's net/http
	{regexp.MustCompile(`^Client sent an HTTP request to an HTTPS server`), httpsRequired},
	// Tomcat
	{regexp.MustCompile(`^Bad Request\s+This combination of host and port requires TLS`), httpsRequired},
}

// matchConnectionPage returns the explanation if the text is one of connectionPages, or nil.
func (e *ErrorText) matchConnectionPage() *problem.Problem {
	for _, page := range connectionPages {
		if e != nil && page.pattern.Match(e.body) {
			return page.explanation
		}
	}
	return nil
}
