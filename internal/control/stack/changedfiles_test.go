package stack_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// withConfig returns a stack whose one service has a volume with checkpoints, and the config s_file at target.
func withConfig(target, content string, options ...specOption) shoalapi.Submission {
	reading := func(s *swarm.ServiceSpec) {
		file := &swarm.ConfigReferenceFileTarget{Name: target, UID: "0", GID: "0", Mode: 0o444}
		s.TaskTemplate.ContainerSpec.Configs = []*swarm.ConfigReference{{ConfigName: "s_file", File: file}}
	}

	s := stackOf(part("web", 1, append(options, reading, writingTo("s_data", "24h"))...))
	name := swarm.Annotations{Name: "s_file", Labels: inStack("s")}
	s.Configs = []swarm.ConfigSpec{{Annotations: name, Data: []byte(content)}}
	return s
}

func (r stackRig) wantConfigOfWeb(want string) {
	r.Helper()
	id := r.service("s_web").Spec.TaskTemplate.ContainerSpec.Configs[0].ConfigID
	if config, _ := store.Get[*cluster.Config](r.Store.Snapshot(), id); string(config.Spec.Data) != want {
		r.Errorf("got the config %q, want %q", config.Spec.Data, want)
	}
}

// failWithConfig deploys the content "old", and then the content "new", which changes the data and crashes.
func (r stackRig) failWithConfig(target string) {
	r.Helper()
	r.submitAll(withConfig(target, "old"))
	r.awaitLive()

	old := r.task("s_web").Spec.ContainerSpec.Configs[0].ConfigID
	r.Stalls = func(t *cluster.Task) bool { return t.Spec.ContainerSpec.Configs[0].ConfigID != old }
	if out := r.submitAll(withConfig(target, "new")); len(out.Checkpointed) == 0 {
		r.Error("got no checkpoint before the new content, want one")
	}
	r.answerForAll()
	r.crashWith("s_web", cluster.Writes{Volumes: []string{"s_data"}, Files: []string{"/s_data/a.db"}})
	r.passWithoutScans()
	r.Stalls = nil
}

func TestATypoInAConfigGoesBack(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.failWithConfig("/etc/app.conf")
		r.wantFailure("1=live 2=failed", "the cause")
		r.wantConfigOfWeb("old")

		// The old content gets a new ID.
		before := r.task("s_web").ID
		out := r.submitAll(withConfig("/etc/app.conf", "old"))
		if after := r.task("s_web").ID; len(out.Checkpointed) > 0 || after != before {
			t.Errorf("got checkpoints of %v and task %s, want none and task %s", out.Checkpointed, after, before)
		}
	})
}

func TestAProgramInAConfigStaysOnItsData(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.failWithConfig("/app.py")
		if o := r.wantFailure("1=superseded 2=failed", "the cause"); !slices.Equal(o.Stayed, []string{"s_web"}) {
			t.Fatalf("got %v, want s_web to stay", o.Stayed)
		}

		for i := range 2 {
			out := r.changeVariable(withConfig("/app.py", "", withVariable(fmt.Sprint("V=", i))).Services...)
			r.wantMention(warningsOf(out.Findings), "s_web keeps the code of a failed revision")
			r.awaitLive()
			r.wantConfigOfWeb("new")
		}

		r.wantMention(warningsOf(r.submitAll(withConfig("/app.py", "old")).Findings),
			"s_web returns to its earlier code")
	})
}
