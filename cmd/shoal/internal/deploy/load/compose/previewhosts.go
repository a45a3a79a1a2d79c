package compose

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/preview"
)

// replaceHosts puts the preview's host names into build arguments and configs.
func (s *Stack) replaceHosts(hosts preview.Hosts) {
	for _, b := range s.Builds() {
		for name, value := range b.Recipe.Args {
			b.Recipe.Args[name] = hosts.Replace(value)
		}
	}

	for i, c := range s.Configs {
		if len(c.Data) > 0 && utf8.Valid(c.Data) { // another length would break a binary file
			s.Configs[i].Data = []byte(hosts.Replace(string(c.Data)))
		}
	}
}

// Texts returns the stack's settings in which a program could find a host name, by their description.
func (s *Stack) Texts() map[string]string {
	texts := map[string]string{}
	for _, spec := range s.Services {
		c, ofService := spec.TaskTemplate.ContainerSpec, " of "+s.namespace.Descope(spec.Name)
		texts["the command"+ofService] = fmt.Sprint(c.Command, c.Args)
		if c.Healthcheck != nil {
			texts["the health check"+ofService] = fmt.Sprint(c.Healthcheck.Test)
		}

		for _, entry := range c.Env {
			name, value, _ := strings.Cut(entry, "=")
			texts["variable "+name+ofService] = value
		}
		for _, label := range cluster.HookLabels {
			texts["a hook"+ofService] += c.Labels[label]
		}
	}

	for _, b := range s.Builds() {
		texts["the Dockerfile of "+b.Service] = b.Recipe.Dockerfile
		for name, value := range b.Recipe.Args {
			texts["build argument "+name+" of "+b.Service] = value
		}
	}

	for _, c := range s.Configs {
		texts["config "+s.namespace.Descope(c.Name)] = string(c.Data)
	}
	return texts
}
