// Command sourcevet runs the analyzers of go vet on packages that it type-checks from source.
//
// make lint uses it for Windows and macOS. The command go vet would first compile the standard
// library and every dependency for each of these systems, which takes several times as long.
//
// It is a module of its own, so that its dependencies stay separate from the product's.
package main

import (
	"golang.org/x/tools/go/analysis/multichecker"
	"golang.org/x/tools/go/analysis/suite/vet"
)

func main() {
	multichecker.Main(vet.Suite...)
}
