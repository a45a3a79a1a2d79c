package takeover

import (
	"regexp"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

var containerdPath = regexp.MustCompile(`^((/var)?/run(/docker)?|/var/lib)/containerd(/|$)`)

// describeTool returns remarks on a member's binds of containerd's paths, which "docker-paths" does not map.
func describeTool(m *member) (remarks fleet.Remarks) {
	for _, l := range m.links {
		if l.kind == linkBind && containerdPath.MatchString(l.name) {
			remarks.Add(fleet.Loss, m.Name, "binds %s, which has none of Shoal's containers: "+
				"have it use /var/run/docker.sock", l.name)
		}
	}
	return remarks
}
