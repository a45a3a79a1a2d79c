package compose

import (
	"cmp"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// Bind is a bind mount whose source is relative to the Compose file. In the service's spec it is a bind of Path.
type Bind struct {
	Service  string // as in the file, without the stack's name
	Source   string // relative to the first file's folder, clean and with slashes, such as "conf/nginx.conf" or "."
	Path     string // the source on this host; in a bundle it stays relative
	Target   string
	ReadOnly bool
	// MustExist is set by `create_host_path: false`.
	MustExist bool
	Position  Position
}

// noteBinds adds the service's relative binds to a.binds.
func (a *adapter) noteBinds(name string) {
	for s := range a.definitions(name) {
		entries := asList(s["volumes"])
		for i, entry := range entries {
			v := parseMount(entry)
			if v.Type != "bind" {
				a.noteHostVolume(name, entry)
				continue
			}

			at := []string{name, "volumes", strconv.Itoa(i)}
			if !isRelative(v.Source) {
				a.warnOfProjectPath(name, v.Source, at)
				a.noteHostBind(name, entry, at)
				continue
			}

			if a.BindsOn != "" {
				a.bindsInPlace = append(a.bindsInPlace, Bind{Service: name, Source: path.Clean(v.Source), Target: v.Target})
				entries[i] = replaceSource(entry, path.Join(a.BindsDir, v.Source))
				a.noteHostBind(name, entries[i], at)
				continue
			}

			if !a.IsComposeMode && a.bundle == nil {
				a.warn(fmt.Sprintf("services.%s.volumes: %s means %s on each node: to copy it from here, %s",
					name, v.Source, filepath.Join(a.dir, v.Source), switchMode), at...)
			}

			a.warnOfPropagation(name, entry, at)
			a.binds = append(a.binds, Bind{
				Service:   name,
				Source:    filepath.ToSlash(filepath.Clean(v.Source)),
				Path:      filepath.Join(a.dir, v.Source),
				Target:    v.Target,
				ReadOnly:  v.ReadOnly,
				MustExist: mappingAt(mappingOf(entry), "bind")["create_host_path"] == false,
				Position:  a.positionOf(append([]string{"services"}, at...)...),
			})
		}
	}
}

// noteInactiveBinds adds the relative binds of a service that its profiles leave out to a.inactiveBinds. What it may
// write to must last for the other services too.
func (a *adapter) noteInactiveBinds(name string) {
	for _, entry := range a.mountsOf(name) {
		if v := parseMount(entry); v.Type == "bind" && isRelative(v.Source) && a.BindsOn == "" {
			source := filepath.ToSlash(filepath.Clean(v.Source))
			a.inactiveBinds = append(a.inactiveBinds, Bind{Service: name, Source: source, ReadOnly: v.ReadOnly})
		}
	}
}

// pinToFolder keeps a service on the node whose folder it mounts in place.
func (a *adapter) pinToFolder(name string, spec *swarm.ServiceSpec) {
	if slices.ContainsFunc(a.bindsInPlace, func(b Bind) bool { return b.Service == name }) {
		t := &spec.TaskTemplate
		t.Placement = cmp.Or(t.Placement, &swarm.Placement{})
		t.Placement.Constraints = append(t.Placement.Constraints, "node.id == "+a.BindsOn)
	}
}

// warnOfProjectPath warns about an absolute source in the project's folder, as from ${PWD}/conf. It is not copied.
func (a *adapter) warnOfProjectPath(service, source string, at []string) {
	if !a.IsComposeMode || a.bundle != nil || filepath.Dir(a.dir) == a.dir || a.BindsOn != "" {
		return
	}

	if inside, err := filepath.Rel(a.dir, source); err == nil && filepath.IsLocal(inside) {
		a.warn(fmt.Sprintf("services.%s.volumes: %s must exist on each node: only a relative source is copied",
			service, source), at...)
	}
}

// warnOfPropagation warns if a bind is meant to pass mounts on, as for s3fs, and becomes a copy or a volume.
func (a *adapter) warnOfPropagation(service string, entry any, at []string) {
	v := parseMount(entry)
	propagation := a.text(mappingAt(mappingOf(entry), "bind")["propagation"])
	if v.Bind != nil {
		propagation = v.Bind.Propagation
	}

	if a.isCopied(entry) && slices.Contains([]string{"shared", "rshared", "slave", "rslave"}, propagation) {
		a.warn(fmt.Sprintf("services.%s.volumes: %s is ignored for %s, so containers do not see each other's mounts "+
			"there: give its full path on the nodes", service, propagation, v.Source), at...)
	}
}

// parseMount returns the type, source, target and mode of an entry of volumes. The loader reports a malformed one.
func parseMount(entry any) (v types.ServiceVolumeConfig) {
	if short, ok := entry.(string); ok {
		v, _ = loader.ParseVolume(short)
		return v
	}

	long := mappingOf(entry)
	v.Type, _ = long["type"].(string)
	v.Source, _ = long["source"].(string)
	v.Target, _ = long["target"].(string)
	v.ReadOnly, _ = long["read_only"].(bool)
	return v
}

// isCopied reports whether a deploy replaces an entry of volumes, so that no node needs its source.
func (a *adapter) isCopied(entry any) bool {
	v := parseMount(entry)
	return a.IsComposeMode && v.Type == "bind" && isRelative(v.Source)
}

// rootBindSources gives the binds that a deploy replaces a source that passes for a node's. Those of a bundle or of
// Windows would not.
func (a *adapter) rootBindSources(service string, c *swarm.ContainerSpec) {
	for i, m := range c.Mounts {
		isNoted := func(b Bind) bool { return b.Service == service && b.Target == m.Target }
		if a.IsComposeMode && m.Type == mount.TypeBind && slices.ContainsFunc(a.binds, isNoted) {
			c.Mounts[i].Source = path.Join("/", filepath.ToSlash(m.Source))
		}
	}
}

// checkBindSources refuses a bundle's relative bind mounts where they mean the client's directory, as it has none.
func (a *adapter) checkBindSources(svc types.ServiceConfig) error {
	for _, v := range svc.Volumes {
		if a.bundle != nil && !a.IsComposeMode && v.Type == "bind" && !filepath.IsAbs(v.Source) {
			return fmt.Errorf("service %s: the source %q of a bind mount is relative: give its full path on the nodes",
				svc.Name, v.Source)
		}
	}
	return nil
}

// Binds returns the relative binds of the stack's services, by service name and then as written.
func (s *Stack) Binds() []Bind { return s.adapter.binds }

// InactiveBinds returns the sources of the relative binds that profiles leave out.
func (s *Stack) InactiveBinds() []Bind {
	return slices.SortedFunc(slices.Values(s.adapter.inactiveBinds), func(a, b Bind) int {
		return cmp.Compare(a.Source, b.Source)
	})
}

// BindsInPlace returns the relative binds that [Options.BindsOn] has made host folders.
func (s *Stack) BindsInPlace() []Bind { return s.adapter.bindsInPlace }

// Dir returns the folder of the first Compose file.
func (s *Stack) Dir() string { return s.adapter.dir }
