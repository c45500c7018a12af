// Package node is the composition root: it turns a configuration into a running instance. The
// plugin, the sidecar and the end-to-end tests all use it, so they run the same assembly. It is the
// only package that knows all backends.
//
// [New] validates the configuration, reads secrets and binds the gossip port, but does not contact
// other instances. [Node.Start] joins the fleet and starts watching the secret files. [Node.Close]
// waits for every goroutine until its context is done.
package node
