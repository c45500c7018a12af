// Package windows tests the Windows service from end to end. The tests run on Linux. They install
// the real service under Wine, and connect it to real Linux Orthancs and a real Redis.
//
// "make chaos SUITE=windows" runs them. To select one:
//
//	make build
//	ORTHANC_OAUTH_PLUGIN=$PWD/build/libOrthancDicomWebOAuth.so \
//		scripts/with-wine go test -tags chaos -v -run Stop ./chaos/windows
//
// A machine has only one such service, so the tests do not run in parallel. The full form also runs
// the tests of the product's packages as Windows programs, and prints the reason for each skip.
//
// Wine cannot show the following:
//
//   - The enforcement, inheritance and owners of access control lists. Wine enforces none, and stores
//     only the rights of Everyone, so the decisions are tested on the default lists of Windows.
//   - The icacls and takeown commands in warnings. They are tested against a model of their documentation.
//   - The service's account, its reduced privileges, and the need for administrator rights.
//   - A restart after a failure. Only the exit code that causes it is tested.
//   - A shutdown of Windows. It is tested with a scripted service manager.
//   - Errors for reserved ports and timeouts, because Wine uses the sockets of Linux. They are tested
//     with constructed errors.
//   - The delay until Windows reports a refused connection, which is said to be 2 s and would slow
//     down the takeover from a dead leader.
//   - The certificate store, Unix sockets, symbolic links, the event log, the firewall, domain policies
//     and virus scanners.
//   - PowerShell, and the Windows commands that hints recommend. Only their quoting is tested.
//     The suite forward runs the manual's loop for missing studies, but in PowerShell 7 on Linux.
package windows
