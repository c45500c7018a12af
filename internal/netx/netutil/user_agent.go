package netutil

// UserAgent is the User-Agent of token requests, and of requests to an archive whose caller sends
// none. Web application firewalls block requests without that header. It has no version, so that a
// firewall's rule survives an upgrade.
const UserAgent = "orthanc-oauth"
