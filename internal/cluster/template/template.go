// Package template expands the Go templates in service specs and in the payloads of secrets and configs:
// `{{.Service.Name}}`, `{{.Node.Hostname}}`, `{{.Task.Slot}}` and, in payloads only, `{{env "X"}}`, `{{secret "x"}}`
// and `{{config "y"}}`.
//
// Expansion is deterministic, has no side effects, and is limited in steps and output size. Errors never contain
// secret data.
package template

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"text/template"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Node holds the node properties that templates can use.
type Node struct {
	ID           string
	Hostname     string
	OS           string
	Architecture string
}

// Files looks up the payloads of a task's secrets and configs by ID.
type Files struct {
	Secret, Config func(id string) (data []byte, ok bool)
}

// facts is the data passed to a template. The field names are Swarm's.
type facts struct {
	Service struct {
		ID, Name string
		Labels   map[string]string
	}
	Node struct {
		ID, Hostname string
		Platform     struct{ Architecture, OS string }
	}
	Task struct{ ID, Name, Slot string }

	// budget is shared by all templates of a spec, which may have thousands.
	budget budget
}

func factsOf(t *cluster.Task, n Node) *facts {
	f := &facts{budget: budget{left: maxSteps}}
	f.Service.ID = t.ServiceID
	f.Service.Name = t.ServiceName
	f.Service.Labels = t.Labels
	f.Node.ID, f.Node.Hostname = n.ID, n.Hostname
	f.Node.Platform.Architecture, f.Node.Platform.OS = n.Architecture, n.OS
	f.Task.ID, f.Task.Slot = t.ID, n.ID // a global task's slot is its node ID
	if slot := t.DataSlot(); slot != 0 {
		f.Task.Slot = strconv.Itoa(slot)
	}

	f.Task.Name = t.ServiceName + "." + f.Task.Slot + "." + t.ID
	return f
}

// Container returns the task's container spec with the environment, hostname and mounts expanded. It does not modify
// the task, but the result shares memory with it.
func Container(t *cluster.Task, n Node) (*swarm.ContainerSpec, error) {
	c := *t.Spec.ContainerSpec
	f := factsOf(t, n)

	var err error
	c.Env, err = expandEnv(f, c.Env)
	if err != nil {
		return nil, fmt.Errorf("expanding env failed: %w", err)
	}

	c.Mounts, err = expandMounts(f, c.Mounts)
	if err != nil {
		return nil, fmt.Errorf("expanding mounts failed: %w", err)
	}

	c.Hostname, err = expand(f, c.Hostname, nil)
	if err != nil {
		return nil, fmt.Errorf("expanding hostname failed: %w", err)
	}

	return &c, nil
}

// Hostname returns the task's lasting or expanded hostname, or "" if it is unset or its template is invalid.
func Hostname(t *cluster.Task, n Node) string {
	if t.Hostname != "" || t.Spec.ContainerSpec == nil {
		return t.Hostname
	}

	h, err := expand(factsOf(t, n), t.Spec.ContainerSpec.Hostname, nil)
	if err != nil {
		return ""
	}
	return h
}

// Check validates a service's templates by expanding them for a placeholder task.
func Check(spec *swarm.ServiceSpec) error {
	if spec.TaskTemplate.ContainerSpec == nil {
		return nil
	}

	t := &cluster.Task{ServiceName: spec.Name}
	t.ID = "taskid"
	t.ServiceID = "serviceid"
	t.Slot = 1
	t.Labels = spec.Labels
	t.Spec = spec.TaskTemplate

	_, err := Container(t, Node{
		ID:           "nodeid",
		Hostname:     "nodehostname",
		OS:           "os",
		Architecture: "architecture",
	})
	if err != nil {
		return fmt.Errorf(`%w; a template can use .Service, .Node and .Task, and {{"{{"}} gives a literal {{`, err)
	}

	return nil
}

func expandEnv(f *facts, env []string) ([]string, error) {
	if !hasTemplate(env...) {
		return env, nil
	}

	out := make([]string, len(env))
	for i, kv := range env {
		key, value, hasValue := strings.Cut(kv, "=")
		out[i] = kv
		if !hasValue {
			continue
		}

		v, err := expand(f, value, nil)
		if err != nil {
			return nil, fmt.Errorf("expanding env %q: %w", kv, err)
		}

		out[i] = key + "=" + v
	}

	return out, nil
}

func expandMounts(f *facts, mounts []mount.Mount) ([]mount.Mount, error) {
	out := make([]mount.Mount, 0, len(mounts))
	for _, m := range mounts {
		source, err := expand(f, m.Source, nil)
		if err != nil {
			return nil, fmt.Errorf("expanding mount source %q: %w", m.Source, err)
		}

		target, err := expand(f, m.Target, nil)
		if err != nil {
			return nil, fmt.Errorf("expanding mount target %q: %w", m.Target, err)
		}

		m.Source, m.Target = source, target
		if m.VolumeOptions != nil {
			v := *m.VolumeOptions
			v.Labels, err = expandMap(f, v.Labels)
			if err != nil {
				return nil, fmt.Errorf("expanding volume labels: %w", err)
			}

			if v.DriverConfig != nil {
				d := *v.DriverConfig
				d.Options, err = expandMap(f, d.Options)
				if err != nil {
					return nil, fmt.Errorf("expanding volume driver config: %w", err)
				}

				v.DriverConfig = &d
			}

			m.VolumeOptions = &v
		}

		out = append(out, m)
	}

	return out, nil
}

func expandMap(f *facts, in map[string]string) (map[string]string, error) {
	if in == nil {
		return nil, nil
	}

	out := make(map[string]string, len(in))
	for k, v := range in {
		var err error
		out[k], err = expand(f, v, nil)
		if err != nil {
			return nil, fmt.Errorf("expanding map entry %q=%q: %w", k, v, err)
		}
	}

	return out, nil
}

func hasTemplate(texts ...string) bool {
	for _, s := range texts {
		if strings.Contains(s, "{{") {
			return true
		}
	}
	return false
}

// errRedacted replaces an error whose text might contain secret data.
var errRedacted = errors.New("the template is not valid, or refers to something that the task lacks " +
	"(the reason is not shown, because it may hold a part of a secret)")

// Secret expands the payload of a secret that the task uses.
func Secret(t *cluster.Task, n Node, f Files, payload []byte) ([]byte, error) {
	b, _, err := expandPayload(t, n, f, payload)
	if err != nil {
		return nil, errRedacted
	}
	return b, nil
}

// Config expands the payload of a config that the task uses.
func Config(t *cluster.Task, n Node, f Files, payload []byte) ([]byte, error) {
	b, readSecret, err := expandPayload(t, n, f, payload)
	if err != nil && readSecret {
		return nil, errRedacted
	}
	return b, err
}

// expandPayload expands a secret or config, and reports whether the template tried to read a secret.
func expandPayload(t *cluster.Task, n Node, f Files, payload []byte) (out []byte, readSecret bool, err error) {
	c, err := Container(t, n)
	if err != nil {
		return nil, false, err
	}

	s, err := expand(factsOf(t, n), string(payload), template.FuncMap{
		"secret": func(target string) (string, error) {
			readSecret = true
			for _, r := range c.Secrets {
				if r.File == nil || r.File.Name != target {
					continue
				}
				if b, ok := f.Secret(r.SecretID); ok {
					return string(b), nil
				}
			}

			return "", fmt.Errorf("secret target %s not found", target)
		},
		"config": func(target string) (string, error) {
			for _, r := range c.Configs {
				if r.File == nil || r.File.Name != target {
					continue
				}
				if b, ok := f.Config(r.ConfigID); ok {
					return string(b), nil
				}
			}

			return "", fmt.Errorf("config target %s not found", target)
		},
		"env": func(name string) string {
			for _, kv := range c.Env {
				if k, v, hasValue := strings.Cut(kv, "="); hasValue && k == name {
					return v
				}
			}

			return ""
		},
	})
	return []byte(s), readSecret, err
}

// expand executes one template, with extraFuncs in addition to the standard functions.
func expand(f *facts, text string, extraFuncs template.FuncMap) (string, error) {
	if !hasTemplate(text) {
		return text, nil
	}

	b := &f.budget
	tmpl, err := template.New("expansion").Option("missingkey=error").Funcs(b.functions()).Funcs(extraFuncs).Parse(text)
	if err != nil {
		return "", err
	}

	b.instrument(tmpl)
	out := &limitedBuffer{}
	if err := tmpl.Execute(out, f); err != nil {
		return "", err
	}

	b.left -= out.buf.Len() / 64 // leaves less for the next template
	return out.buf.String(), nil
}

// limitedBuffer collects up to maxOutput bytes.
type limitedBuffer struct{ buf bytes.Buffer }

func (l *limitedBuffer) Write(p []byte) (int, error) {
	if l.buf.Len()+len(p) > maxOutput {
		return 0, errTooLarge
	}
	return l.buf.Write(p)
}
