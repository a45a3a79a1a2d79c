// Package dockerfile applies Dockerfile instructions to an image config, for `docker commit -c` and `docker import
// -c`.
//
// It defines which instructions are allowed and how each changes the config. It runs nothing and builds no images.
package dockerfile

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	"github.com/moby/buildkit/frontend/dockerfile/shell"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine/ledger"
)

// allowedInstructions lists the instructions that affect only the config.
var allowedInstructions = []string{
	"cmd", "entrypoint", "env", "expose", "healthcheck", "label", "onbuild", "stopsignal", "user", "volume", "workdir",
}

// maxChangesSize limits the total size of the changes, in bytes. Real Dockerfiles have a few KiB.
const maxChangesSize = 1 << 20

// Apply returns a copy of c with the changes applied in order. For an invalid change it returns InvalidArgument with
// Docker's message.
func Apply(c *container.Config, changes []string) (*container.Config, error) {
	out := cloneConfig(c)
	text := strings.Join(changes, "\n")
	if strings.TrimSpace(text) == "" {
		return out, nil
	}
	if len(text) > maxChangesSize {
		return nil, invalidf("the changes have %d bytes, more than %d", len(text), maxChangesSize)
	}

	file, err := parser.Parse(strings.NewReader(text))
	if err != nil {
		return nil, invalidf("%s", err)
	}

	for _, n := range file.AST.Children {
		if !slices.Contains(allowedInstructions, strings.ToLower(n.Value)) {
			return nil, invalidf("%s is not a valid change command", n.Value)
		}
	}

	lex := shell.NewLex(file.EscapeToken)
	for _, n := range file.AST.Children {
		command, err := instructions.ParseCommand(n)
		if err != nil {
			return nil, invalidf("%s", err)
		}

		if x, ok := command.(instructions.SupportsSingleWordExpansion); ok {
			err := x.Expand(func(word string) (string, error) {
				s, _, err := lex.ProcessWord(word, shell.EnvsFromSlice(out.Env))
				return s, err
			})
			if err != nil {
				return nil, invalidf("%s", err)
			}
		}

		if err := applyInstruction(out, command); err != nil {
			return nil, err
		}
	}

	return out, nil
}

func invalidf(format string, args ...any) error {
	return ledger.Errorf(errdefs.ErrInvalidArgument, format, args...)
}

// cloneConfig copies c, including the slices and maps that applyInstruction modifies in place.
func cloneConfig(c *container.Config) *container.Config {
	out := *c
	out.Env = slices.Clone(c.Env)
	out.OnBuild = slices.Clone(c.OnBuild)
	out.Labels = maps.Clone(c.Labels)
	out.Volumes = maps.Clone(c.Volumes)
	out.ExposedPorts = maps.Clone(c.ExposedPorts)
	return &out
}

func applyInstruction(c *container.Config, command instructions.Command) error {
	switch i := command.(type) {
	case *instructions.EnvCommand:
		for _, kv := range i.Env {
			c.Env = slices.DeleteFunc(c.Env, func(s string) bool { return strings.HasPrefix(s, kv.Key+"=") })
			c.Env = append(c.Env, kv.Key+"="+kv.Value)
		}
	case *instructions.LabelCommand:
		for _, kv := range i.Labels {
			setKey(&c.Labels, kv.Key, kv.Value)
		}
	case *instructions.CmdCommand:
		c.Cmd = commandLine(c, i.ShellDependantCmdLine)
	case *instructions.EntrypointCommand:
		c.Entrypoint, c.Cmd = commandLine(c, i.ShellDependantCmdLine), nil
	case *instructions.UserCommand:
		c.User = i.User
	case *instructions.WorkdirCommand:
		if path.IsAbs(i.Path) {
			c.WorkingDir = path.Clean(i.Path)
		} else {
			c.WorkingDir = path.Join("/", c.WorkingDir, i.Path)
		}
	case *instructions.VolumeCommand:
		for _, v := range i.Volumes {
			if v == "" {
				return invalidf("VOLUME specified can not be an empty string")
			}

			setKey(&c.Volumes, v, struct{}{})
		}
	case *instructions.ExposeCommand:
		return exposePorts(c, i.Ports)
	case *instructions.StopSignalCommand:
		if _, err := ledger.ParseSignal(i.Signal); err != nil {
			return err
		}

		c.StopSignal = i.Signal
	case *instructions.HealthCheckCommand:
		c.Healthcheck = i.Health
	case *instructions.OnbuildCommand:
		c.OnBuild = append(c.OnBuild, i.Expression)
	}

	return nil
}

func setKey[V any](m *map[string]V, key string, value V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = value
}

// commandLine returns the argv for l, wrapped in the shell if it was written in shell form.
func commandLine(c *container.Config, l instructions.ShellDependantCmdLine) []string {
	if !l.PrependShell {
		return l.CmdLine
	}
	sh := []string(c.Shell)
	if len(sh) == 0 {
		sh = []string{"/bin/sh", "-c"}
	}
	return append(slices.Clone(sh), l.CmdLine...)
}

func exposePorts(c *container.Config, ports []string) error {
	for _, p := range ports {
		r, err := network.ParsePortRange(p)
		if err != nil {
			return invalidf("%s", err)
		}

		for n := range r.All() {
			if c.ExposedPorts == nil {
				c.ExposedPorts = network.PortSet{}
			}

			c.ExposedPorts[n] = struct{}{}
		}
	}

	return nil
}
