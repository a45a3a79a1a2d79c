package compose

import (
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/types"
)

// Bind is a bind mount whose source is relative to the Compose file. In the service's spec it is a bind of Path.
type Bind struct {
	Service  string // as in the file, without the stack's name
	Source   string // relative to the first file's folder, clean and with slashes, such as "conf/nginx.conf" or "."
	Path     string // the source on this host; in a bundle it stays relative
	Target   string
	ReadOnly bool
	Position Position
}

// noteBinds adds the service's relative binds to a.binds.
func (a *adapter) noteBinds(name string) {
	for s := range a.definitions(name) {
		for i, entry := range asList(s["volumes"]) {
			v := parseMount(entry)
			if v.Type != "bind" || !isRelative(v.Source) {
				continue
			}

			a.binds = append(a.binds, Bind{
				Service:  name,
				Source:   filepath.ToSlash(filepath.Clean(v.Source)),
				Path:     filepath.Join(a.dir, v.Source),
				Target:   v.Target,
				ReadOnly: v.ReadOnly,
				Position: a.positionOf("services", name, "volumes", strconv.Itoa(i)),
			})
		}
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

// checkBindSources refuses a bundle's relative bind mounts, since it has no directory.
func (a *adapter) checkBindSources(svc types.ServiceConfig) error {
	for _, v := range svc.Volumes {
		if a.bundle != nil && v.Type == "bind" && !filepath.IsAbs(v.Source) {
			return fmt.Errorf("service %s: the source %q of a bind mount is relative: give its full path on the nodes",
				svc.Name, v.Source)
		}
	}
	return nil
}

// Binds returns the relative binds of the stack's services, by service name and then as written.
func (s *Stack) Binds() []Bind { return s.adapter.binds }
