package routes

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// TraefikConfig is the config that stands in for Traefik's file provider. Without one, it defines nothing.
type TraefikConfig struct {
	labels.File
	// Labels are those of the config's record.
	Labels map[string]string
	// Err is why the named config cannot be read at all.
	Err error

	name string
}

// ReadTraefikConfig reads the latest version of the config with the name, which may be "".
func ReadTraefikConfig(snap *store.Snapshot, name string) *TraefikConfig {
	c := &TraefikConfig{name: name}
	if name == "" {
		return c
	}

	record, ok := snap.ConfigByName(name)
	switch {
	case !ok:
		c.Err = fmt.Errorf("config %s not found: create it with 'shoal config create %[1]s FILE'", name)
	case record.VersionOf != "":
		c.Err = fmt.Errorf("config %s is an older version of config %s: name that", name, record.VersionOf)
	default:
		c.Labels = record.Spec.Labels
		if file, err := parseFile(record.Spec.Data); err != nil {
			c.Err = fmt.Errorf("the edge cannot use config %s: %w", name, err)
		} else {
			c.File = *file
		}
	}

	return c
}

// tomlStart matches a text whose first statement is a table's header or an assignment.
var tomlStart = regexp.MustCompile(`^(\s*#.*\n)*\s*(\[|[\w."-]+\s*=)`)

// parseFile reads YAML or TOML. A config has no file name to tell which.
func parseFile(data []byte) (*labels.File, error) {
	if bytes.Contains(data, []byte("{{")) {
		return nil, errors.New("it has a template, {{: write the values themselves")
	}

	unmarshal := unmarshalYAML
	if tomlStart.Match(data) {
		unmarshal = toml.Unmarshal
	}

	var root map[string]any
	if err := unmarshal(data, &root); err != nil {
		return nil, err
	}

	return labels.ParseFile(root)
}

func unmarshalYAML(data []byte, root any) error {
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	if err := decoder.Decode(root); err != nil && err != io.EOF {
		return err
	}

	var second any
	if err := decoder.Decode(&second); second != nil || err != nil && err != io.EOF {
		return errors.New("it must be one document: join the parts between ---")
	}

	return nil
}

// find returns the middleware with a name that ends with [labels.FileSuffix].
func (c *TraefikConfig) find(name string) (*httproute.Middleware, error) {
	switch {
	case c.Middlewares[name] != nil:
		return c.Middlewares[name], nil
	case c.Err != nil:
		return nil, c.Err
	case c.name == "":
		return nil, fmt.Errorf("middleware %q needs 'shoal edge enable --traefik-config CONFIG'", name)
	case c.Refused[name] != nil:
		return nil, fmt.Errorf("middleware %q of config %s: %w", name, c.name, c.Refused[name])
	}
	return nil, fmt.Errorf("config %s does not define middleware %q: add it with 'shoal config rotate'", c.name, name)
}

// Check returns an error if the labels name a middleware of the file that cannot be used, also by way of its chains.
func (c *TraefikConfig) Check(defs *labels.Definitions) error {
	seen := map[string]bool{}
	for names := defs.FileReferences(); len(names) > 0; names = names[1:] {
		if seen[names[0]] || !strings.HasSuffix(names[0], labels.FileSuffix) {
			continue
		}
		seen[names[0]] = true

		m, err := c.find(names[0])
		if err != nil {
			return err
		}
		if m.Chain != nil {
			names = append(names, m.Chain.Middlewares...)
		}
	}
	return nil
}

// Warnings names what the config has and the edge does without.
func (c *TraefikConfig) Warnings() (warnings []string) {
	if c.Err != nil {
		return []string{c.Err.Error()}
	}

	if len(c.Ignored) > 0 {
		warnings = []string{fmt.Sprintf("config %s: the edge ignores %s", c.name, strings.Join(c.Ignored, ", "))}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Refused)) {
		warnings = append(warnings, fmt.Sprintf("config %s: no route can use %q: %s", c.name, name, c.Refused[name]))
	}

	return warnings
}

// source returns the config as if it were a service of its stack, for the names that its middlewares mention.
func (c *TraefikConfig) source() source {
	owner := &cluster.Service{}
	owner.Spec.Labels = c.Labels
	return source{service: owner, defs: &labels.Definitions{}}
}
