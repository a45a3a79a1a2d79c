package main

import (
	"errors"
	"strings"

	"github.com/moby/moby/client"
)

// errNoSwarm replaces the advice to start the daemon on systems that cannot run one.
var errNoSwarm = errors.New(`no swarm is selected, and Shoal's daemon runs only on Linux

Create a swarm on your machines, or connect to the one that they form:
    shoal up USER@HOST...
Or select one that you have used before:
    shoal context ls
    shoal context use NAME`)

// explainMissingDaemon returns errNoSwarm if err is a failure to reach the default socket and goos is not Linux.
// Otherwise it returns err.
func explainMissingDaemon(err error, goos string) error {
	if goos != "linux" && client.IsErrConnectionFailed(err) && strings.Contains(err.Error(), defaultHost) {
		return errNoSwarm
	}
	return err
}
