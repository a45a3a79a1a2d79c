package compose

import (
	"regexp"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/template"
)

// swarmTemplate matches what only a template that is meant for the swarm has.
var swarmTemplate = regexp.MustCompile(`\.(Service|Node|Task)\.|["\x60]\{\{`)

// keepBracesAsText escapes the templates in a service's variables that are meant for its program.
func (s *Stack) keepBracesAsText(spec *swarm.ServiceSpec) {
	env := spec.TaskTemplate.ContainerSpec.Env
	for i, entry := range env {
		key, value, _ := strings.Cut(entry, "=")
		if !s.IsComposeMode() || !strings.Contains(value, "{{") {
			continue
		}

		alone := *spec
		alone.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Env: []string{entry}}
		if template.Check(&alone) != nil || !swarmTemplate.MatchString(value) {
			env[i] = key + "=" + escapeBraces(value)
		}
	}
}

func escapeBraces(value string) string { return strings.ReplaceAll(value, "{{", `{{"{{"}}`) }
