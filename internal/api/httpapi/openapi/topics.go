package openapi

import (
	"strings"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// topics holds the sections of the API reference, which are also the operations' tags, each with the beginnings of
// its paths. The first match applies.
var topics = []struct {
	title string
	paths []string
}{
	{"Users, tokens and the audit log", []string{"team", "tokens", "activity", "tasks/{id}/shell"}},
	{"The swarm and its hosts",
		[]string{
			"swarm", "join-tokens", "disk", "boot", "reboot", "ports", "networks", "tunnels", "doctor", "host-path",
		}},
	{"Services and jobs", []string{"services", "schedules", "commands", "containers", "tasks", "verdicts"}},
	{"Secrets and configs", []string{"secrets", "configs"}},
	{"Images", []string{"images", "files"}},
	{"Dry runs", []string{"dryruns"}},
	{"Builds", []string{"build"}},
	{"Volumes", []string{"volumes"}},
	{"Backup repositories", []string{"backup"}},
	{"Registry credentials", []string{"registry-logins"}},
	{"Previews", []string{"previews", "stacks/{id}/previews"}},
	{"Stacks", []string{"stacks", "variables", "restrictions", "unlock"}},
	{"Policies", []string{"policies"}},
	{"Git deployments", []string{"follows"}},
	{"The edge and DNS", []string{"edge", "dns"}},
	{"Logs and metrics", []string{"logs", "metrics", "requests"}},
	{"Alerts", []string{"alerts"}},
}

// FindTopic returns the title of the section of the API reference that lists a path, or "".
func FindTopic(path string) string {
	for _, topic := range topics {
		for _, start := range topic.paths {
			if strings.HasPrefix(path, shoalapi.Prefix+"/"+start) {
				return topic.title
			}
		}
	}
	return ""
}
