package takeover

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

func volumeOfType(kind string) string {
	return `{"Type": "volume", "Source": "v", "VolumeOptions": {"DriverConfig": {"Options": {"type": "` + kind + `"}}}}`
}

func TestReasonToStay(t *testing.T) {
	nfs, bound := map[string]string{"type": "nfs"}, map[string]string{"type": "none", "o": "bind"}
	v := &dockerView{hostnames: []string{"a", "b"}, volumeOptions: map[string]map[string]map[string]string{
		"a": {"everywhere": nfs, "once": nfs, "bound": bound, "data": nil},
		"b": {"everywhere": nfs, "bound": bound},
	}}
	for mounts, want := range map[string]string{
		dataVolume:           "",
		volumeOfType("nfs"):  "",
		volumeOfType("none"): "v",

		`{"Type": "volume", "Source": "everywhere"}`:          "",
		`{"Type": "volume", "Source": "once"}`:                "once",
		`{"Type": "volume", "Source": "bound"}`:               "bound",
		`{"Type": "volume", "Source": "v{{.Node.Hostname}}"}`: "v{{.Node.Hostname}}",
		`{"Type": "bind", "Source": "/s", "ReadOnly": true}`:  "/s",
	} {
		if spec := specWith(t, 1, mounts); v.findReasonToStay(&spec) != want {
			t.Errorf("%s: got %q, want %q", mounts, v.findReasonToStay(&spec), want)
		}
	}
}

func TestDataOfTasksThatDoNotRun(t *testing.T) {
	const perSlot = `{"Type": "volume", "Source": "v{{.Task.Slot}}"}`
	v := &dockerView{hostnames: []string{"a", "b"}, nodeNames: map[string]string{"a": "a", "b": "b"}}
	for name, tt := range map[string]struct {
		mounts         string
		toRun, running []string // nodes
		want           string
	}{
		"all run":              {perSlot, []string{"a", "b"}, []string{"a", "b"}, ""},
		"a template, scaled 0": {perSlot, nil, nil, "gets empty volumes"},
		"a template, one down": {perSlot, []string{"a", "a"}, []string{"a"}, "gets empty volumes"},
		"one replica restarts": {dataVolume, []string{"a", "b"}, []string{"a"}, "its task on b does not run"},
		"the last changed one": {dataVolume, []string{"b"}, nil, ""},
		"a folder":             {dataFolder, []string{"b"}, nil, "its task on b does not run"},
		"NFS":                  {volumeOfType("nfs"), []string{"a", "b"}, []string{"a"}, ""},
		"a folder for each slot": {`{"Type": "bind", "Source": "/{{.Task.Slot}}"}`,
			[]string{"a", "b"}, []string{"a", "b"}, "files for each slot"},
	} {
		var tasks []swarm.Task
		for _, node := range tt.toRun {
			tasks = append(tasks, swarm.Task{NodeID: node})
		}

		m, spec := &member{Running: len(tt.running), Nodes: tt.running}, specWith(t, len(tasks), tt.mounts)
		v.checkWhereabouts(m, &spec, tasks)
		checkRemark(t, name, m.remarks, fleet.Risk, tt.want)
	}
}

func TestBindOfAVolumesFolder(t *testing.T) {
	for source, want := range map[string]string{
		"/var/lib/docker/volumes/data/_data/x": "mount the volume data",
		"/big/volumes/data/_data":              "mount the volume data",
		"/var/lib/docker/volumes":              "",
	} {
		m := &member{links: []link{{kind: linkBind, name: source}}}
		refuseVolumeBinds([]*member{m}, []*fleet.Node{{Facts: fleet.Facts{DockerRoot: "/big"}}})
		checkRemark(t, source, m.remarks, fleet.Refusal, want)
		if _, joins := findShared(m.links, []link{{kind: linkVolume, name: "data"}}, nil); joins != (want != "") {
			t.Errorf("%s: joins the volume's users: %v", source, joins)
		}
	}
}
