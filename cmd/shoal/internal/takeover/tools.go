package takeover

import (
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

var (
	dockerSocketPath = regexp.MustCompile(`^(/var)?/run/docker\.sock$`)
	containerdPath   = regexp.MustCompile(`^((/var)?/run(/docker)?|/var/lib)/containerd(/|$)`)
)

// describeTool returns remarks on a member's binds of Docker's and containerd's paths.
func describeTool(m *member) (remarks fleet.Remarks) {
	var mapped []string
	var runDir string
	for _, l := range m.links {
		switch {
		case l.kind != linkBind, isBelow(l.name, defaultDockerRoot+"/volumes"): // see refuseVolumeBinds
		case dockerSocketPath.MatchString(l.name), l.name == defaultDockerRoot, isBelow(l.name, defaultDockerRoot):
			mapped = append(mapped, l.name)
		case l.name == "/run", l.name == "/var/run":
			runDir = l.name
		case containerdPath.MatchString(l.name):
			remarks.Add(fleet.Loss, m.Name, "binds %s, which has none of Shoal's containers: "+
				"have it use /var/run/docker.sock", l.name)
		}
	}

	var effects []string
	if len(mapped) > 0 {
		effects = append(effects, "gets Shoal's "+text.List(mapped))
	}
	if runDir != "" && !slices.ContainsFunc(mapped, dockerSocketPath.MatchString) {
		effects = append(effects, "finds Shoal's socket in "+runDir+" only after 'shoal up --as-docker'")
	}
	if len(effects) == 0 {
		return remarks
	}

	remarks.Add(fleet.Note, m.Name, "%s; see 'shoal docs scripts'", strings.Join(effects, ", and "))
	return remarks
}
