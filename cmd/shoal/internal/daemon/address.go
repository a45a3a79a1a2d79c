package daemon

import (
	"strings"

	"github.com/docker/cli/cli/command"
)

// FieldFloatingIP is the field of a context that has its swarm's floating IP. Only the cloud account knows that
// address, so `shoal cloud` saves it.
const FieldFloatingIP = "ShoalCloudFloatingIP"

// ReadFloatingIP returns the floating IP of the current context's swarm, or "".
func ReadFloatingIP(cli command.Cli) string {
	if !strings.HasPrefix(cli.DockerEndpoint().Host, "ssh://") { // a client that a manager runs has no contexts
		return ""
	}

	meta, err := cli.ContextStore().GetMetadata(cli.CurrentContext())
	if err != nil {
		return ""
	}

	details, _ := command.GetDockerContext(meta) // without details, it has no such field
	address, _ := details.AdditionalFields[FieldFloatingIP].(string)
	return Printable(address)
}
