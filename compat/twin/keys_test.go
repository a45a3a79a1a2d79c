package twin

import (
	"encoding/json"
	"regexp"
	"slices"
	"testing"

	"github.com/compose-spec/compose-go/v2/schema"
)

const (
	unseen = "no program sees it"
	inLab  = "the lab's TestComposeKeys looks at its effect"
)

// keysWithoutCase holds the reason for each key of a service that has an effect, and no case.
var keysWithoutCase = map[string]string{
	"develop":    "only `compose watch` reads it",
	"gpus":       "the lab has no GPU that dockerd could use",
	"isolation":  "Linux has only one",
	"label_file": unseen,
	"labels":     unseen,
	"logging":    unseen,
	"privileged": "this dockerd cannot start such a container where root lacks a capability",
	"pre_start":  "this Compose does not have it yet",

	"cpu_period":          inLab,
	"cpu_quota":           inLab,
	"cpu_shares":          inLab,
	"cpuset":              inLab,
	"device_cgroup_rules": inLab,
	"ipc":                 inLab,
	"runtime":             inLab,

	"pull_policy": "the history pull-policy-always compares it, since it takes a push",
}

func TestEveryKeyHasACaseOrAReason(t *testing.T) {
	var spec struct {
		Defs map[string]struct{ Properties map[string]any } `json:"$defs"`
	}
	check(t, json.Unmarshal([]byte(schema.Schema), &spec))
	projects, page := readProjects(t), readReference(t)

	for _, part := range []string{"service", "container_spec", "workload_spec"} {
		if len(spec.Defs[part].Properties) == 0 {
			t.Errorf("the specification has no keys in %s", part)
		}

		for key := range spec.Defs[part].Properties {
			hasCase := slices.ContainsFunc(projects, func(p *project) bool { return p.hasKey(key) })
			// The reference's own test shows that a deploy does what such a row says.
			row := regexp.MustCompile("(?m)^\\| `([^`]*, )?" + key + ": [^`]*` \\| (refused|warning) \\|")
			switch {
			case hasCase && keysWithoutCase[key] != "":
				t.Errorf("%s has a case, and needs no reason", key)
			case !hasCase && keysWithoutCase[key] == "" && !row.MatchString(page):
				t.Errorf("%s has no case, no reason, and no refusal or warning in the reference", key)
			}
		}
	}
}

func (p *project) hasKey(key string) bool {
	for _, keys := range p.services {
		if keys[key] != nil {
			return true
		}
	}
	return false
}
