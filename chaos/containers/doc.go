// Package containers injects realistic faults into the fleet of ../docker-compose.yml and checks
// the promises in chaos/faults.md. The fleet consists of real Orthancs with the plugin
// behind a load balancer, an archive behind a gate that checks tokens, and gossip, Redis or memory
// as the backend.
//
// "make chaos" runs it; see chaos/README.md.
//
// The suite is a test rather than a command because it makes assertions, is built only when it is
// run, and shares its flags, seeds and judge with chaos/processes. It needs root, for iptables in
// the containers' network namespaces, and a running container engine; scripts/with-docker starts
// one from Debian's packages if it can.
//
// Transfers go through the load balancer, whose response names the node that served them, and are
// judged by the result that the client got. The provider records the acquisitions, and the gate
// records which node used which token. Each transfer is followed by a control transfer that
// bypasses the gate and needs no OAuth; a delay that affects both is caused by the machine.
// Upgrades start from the version that `make before` has built.
package containers
