package compose

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"

	"github.com/compose-spec/compose-go/v2/transform"
	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/swarm"
)

// PrintProject writes the merged files as one that means the same, to Shoal and to Compose. Unlike [PrintConfig], it
// keeps the keys that the files have. Paths stay relative, since an absolute source of a mount is a path on a node.
func PrintProject(name string, opts Options, asJSON bool, out, warnings io.Writer) error {
	a, cfg, err := loadForPrinting(opts, warnings)
	if err != nil {
		return err
	}

	doc, err := a.selectNamed()
	if err != nil {
		return err
	}

	for _, s := range cfg.Services {
		if service := mappingAt(doc, "services", s.Name); service != nil {
			inlineEnvironment(service, s.Environment)
			convertModesToNumbers(service)
		}
	}
	if len(a.permissions) > 0 {
		doc[PermissionsKey] = a.formatPermissions()
	}

	separateJobs(doc)
	if here, _ := os.Getwd(); here != a.dir {
		fmt.Fprintf(warnings, "WARNING: relative paths in this output start at %s, so save it there\n", a.dir)
	}
	if !asJSON {
		return writeYAML(out, struct {
			Name string
			Rest map[string]any `yaml:",inline"`
		}{name, doc})
	}

	// Programs read JSON, and expect the long forms that Compose prints.
	doc, err = transform.Canonical(doc, opts.SkipInterpolation)
	if err != nil {
		return err
	}

	doc["name"] = name
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)
	return encoder.Encode(doc)
}

// inlineEnvironment gives a service all its variables, including those of env_file and of the shell.
func inlineEnvironment(service map[string]any, variables types.MappingWithEquals) {
	dropKeys(service, "env_file", "environment")
	for name, value := range variables {
		setEntry(service, "environment", name, nil)
		if value != nil {
			setEntry(service, "environment", name, *value)
		}
	}
}

// convertModesToNumbers turns the modes of a service's tmpfs mounts back into numbers, which Compose requires.
func convertModesToNumbers(service map[string]any) {
	for _, mount := range mappings(service["volumes"]) {
		if text, _ := mappingAt(mount, "tmpfs")["mode"].(string); octalNumber.MatchString(text) {
			mode, _ := strconv.ParseInt(text, 0, 64)
			mappingAt(mount, "tmpfs")["mode"] = int(mode)
		}
	}
}

// selectNamed returns a copy of the merged files without the services of inactive profiles. With [Options.Named], it
// has only those services, their dependencies, and the objects that they use.
func (a *adapter) selectNamed() (map[string]any, error) {
	chosen := slices.Clone(a.Named)
	if len(chosen) == 0 {
		chosen = a.serviceNames()
	}
	for i := 0; i < len(chosen); i++ {
		if !a.isDefined(chosen[i]) {
			return nil, fmt.Errorf("no such service: %s: see 'shoal compose config --services'", chosen[i])
		}
		for _, dep := range a.deps[chosen[i]] {
			if !slices.Contains(chosen, dep.service) {
				chosen = append(chosen, dep.service)
			}
		}
	}

	doc, used := cloneValue(a.resolved), a.findUsed(chosen)
	for _, name := range chosen {
		service := mappingAt(doc, "services", name)
		maps.DeleteFunc(mappingAt(service, "depends_on"), func(other string, _ any) bool { return !a.isDefined(other) })
		for _, entry := range asList(service["volumes"]) {
			used[object{"volumes", parseMount(entry).Source}] = true
		}
	}

	sections := []string{"services"}
	if len(a.Named) > 0 {
		sections = append(sections, objectSections...)
	}
	for _, section := range sections {
		maps.DeleteFunc(mappingAt(doc, section), func(name string, _ any) bool { return !used[object{section, name}] })
	}
	return doc, nil
}

// KeepNamed reduces the stack's services and its outline to what [Options.Named] needs, if that names any.
func (s *Stack) KeepNamed() (err error) {
	a := s.adapter
	if len(a.Named) == 0 {
		return nil
	}

	a.resolved, err = a.selectNamed()
	s.Services = slices.DeleteFunc(s.Services, func(spec swarm.ServiceSpec) bool {
		return mappingAt(a.resolved, "services", s.namespace.Descope(spec.Name)) == nil
	})
	return err
}
