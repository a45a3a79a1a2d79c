// Package manual_test tests that the commands of the tutorial, the guides and the examples work as they are printed.
package manual_test
