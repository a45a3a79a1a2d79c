package visible

import (
	"slices"
	"strconv"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Requests returns what the person gets of the requests of a service that they see. A viewer gets numbers in place of
// versions: a version is a hash of the template, against which guesses of a variable could be tried.
func (v View) Requests(s shoalapi.ServiceRequests) shoalapi.ServiceRequests {
	if v.SeesValues(s.Stack) {
		return s
	}

	s.Versions = slices.Clone(s.Versions)
	for i := range s.Versions {
		if s.Versions[i].Version != "" {
			s.Versions[i].Version = "#" + strconv.Itoa(i+1)
		}
	}
	return s
}
