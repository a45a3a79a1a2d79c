package takeover

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
)

func TestDescribeService(t *testing.T) {
	const (
		two    = `"Mode": {"Replicated": {"Replicas": 2}}`
		volume = `{"Type": "volume", "Source": "data", "Target": "/data/"}`
	)

	for name, tt := range map[string]struct {
		spec, mounts string
		slots        []int // of the tasks, which run on a
		want         string
	}{
		"slots lose their gaps": {two, volume, []int{3, 1}, "data on a in slot 1, data on a in slot 2, homes [a]"},
		"an anonymous volume":   {two, "", []int{1, 2}, "anonymous data on a in slot 2, homes []"},
		"no task":               {two, volume, nil, "data on  in slot 0, homes [], runs 0 of 2 tasks"},
		"a writable bind": {two, `{"Type": "bind", "Source": "/srv"}`, []int{1, 2},
			"stays on a, for /srv. In its Compose file, add to deploy.placement.constraints: node.hostname==a"},
		"the socket": {two, `{"Type": "bind", "Source": "/var/run/docker.sock"}`, []int{1, 2}, "homes []"},
		"a port in host mode": {two + `, "EndpointSpec": {"Ports": [{"PublishedPort": 80, "PublishMode": "host"}]}`,
			"", []int{1}, "stays on a, for port 80"},
		"a volume for each slot": {two, `{"Type": "volume", "Source": "v{{.Task.Slot}}"}`, []int{1, 3}, "have gaps"},
		"a volume for each ID":   {two, `{"Type": "volume", "Source": "v{{.Node.ID}}"}`, []int{1}, "named by an ID"},
		"a running job":          {`"Mode": {"GlobalJob": {}}`, "", []int{0}, "a job that still runs"},
		"a finished job":         {`"Mode": {"GlobalJob": {}}`, "", nil, "left to your next deploy"},
	} {
		v := &dockerView{
			tasks:     map[string][]swarm.Task{},
			nodeNames: map[string]string{"ida": "a"},
			hostnames: []string{"a", "b"},
			containers: parse[map[string]container.Summary](t,
				`{"c": {"Mounts": [{"Type": "volume", "Name": "data", "Destination": "/data"}]}}`),
		}
		for _, slot := range tt.slots {
			v.tasks["s"] = append(v.tasks["s"], parse[swarm.Task](t, fmt.Sprintf(`{"Slot": %d, "NodeID": "ida",
				"DesiredState": "running", "Status": {"State": "running",
				"ContainerStatus": {"ContainerID": "c"}}}`, slot)))
		}

		m := v.describe(parse[swarm.Service](t,
			`{"ID": "s", "Spec": {`+tt.spec+`, "TaskTemplate": {"ContainerSpec": {"Mounts": [`+tt.mounts+`]}}}}`))
		if got := summarize(m); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want it to contain %q", name, got, tt.want)
		}
	}
}

func summarize(m *member) string {
	var parts []string
	for _, use := range m.uses {
		part := fmt.Sprintf("%s on %s in slot %d", use.Mount.Source, use.Node, use.Slot)
		if use.IsAnonymous {
			part = "anonymous " + part
		}

		parts = append(parts, part)
	}

	parts = append(parts, fmt.Sprint("homes ", readSaved(m).Homes))
	for _, r := range m.remarks {
		parts = append(parts, r.Text)
	}

	return strings.Join(parts, ", ")
}
