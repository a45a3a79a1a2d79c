package daemon

import (
	"slices"
	"strings"
)

// The variables that hold the client's own credentials.
const (
	EnvToken       = "SHOAL_TOKEN"
	EnvIDToken     = "SHOAL_ID_TOKEN"
	EnvRunnerToken = "ACTIONS_ID_TOKEN_REQUEST_TOKEN"
)

// IsSecretVariable reports whether the environment variable holds one of the client's own credentials.
func IsSecretVariable(name string) bool {
	return slices.Contains([]string{EnvToken, EnvIDToken, EnvRunnerToken}, strings.ToUpper(name))
}
