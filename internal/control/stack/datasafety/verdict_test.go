package datasafety_test

import (
	"fmt"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/datasafety"
)

// The second row needs a whole rollout, so package stack tests it.

// release is a failed release of the service "app", which had one ready task before.
type release struct {
	before, after swarm.ServiceSpec
	// tasks has the history, the oldest first. The last one has crashed before it was ready, and has written nothing.
	tasks       []*cluster.Task
	singleFiles []string
}

func newSpec() swarm.ServiceSpec {
	var spec swarm.ServiceSpec
	spec.Name, spec.Labels = "app", map[string]string{cluster.LabelStack: "s"}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "app:1", Mounts: []mount.Mount{
		{Type: mount.TypeVolume, Source: "data", Target: "/data"},
		{Type: mount.TypeImage, Source: "files:1", Target: "/app"},
	}}
	return spec
}

func newRelease(change func(*swarm.ContainerSpec)) *release {
	r := &release{before: newSpec(), after: newSpec()}
	change(r.after.TaskTemplate.ContainerSpec)

	r.addTask(r.before, swarm.TaskStateShutdown).RunningAt = time.Unix(1, 0)
	r.addTask(r.after, swarm.TaskStateFailed).Notes = cluster.NewTaskNotes(&cluster.Writes{IsFinal: true}, nil)
	return r
}

func newImage(c *swarm.ContainerSpec)    { c.Image = "app:2" }
func newFiles(c *swarm.ContainerSpec)    { c.Mounts[1].Source = "files:2" }
func newVariable(c *swarm.ContainerSpec) { c.Env = []string{"VERSION=2"} }

func (r *release) addTask(spec swarm.ServiceSpec, state swarm.TaskState) *cluster.Task {
	t := &cluster.Task{ServiceName: "app", SpecVersion: uint64(len(r.tasks))}
	t.ID, t.ServiceID, t.Slot, t.Spec = fmt.Sprint("task", len(r.tasks)), "app", 1, spec.TaskTemplate
	t.Status.State, t.NodeID = state, "node"
	r.tasks = append(r.tasks, t)
	return t
}

func (r *release) last() *cluster.Task { return r.tasks[len(r.tasks)-1] }

func (r *release) write() {
	w := r.last().Writes()
	w.Volumes, w.Files = []string{r.last().Spec.ContainerSpec.Mounts[0].Source}, []string{"/data/a"}
}

func (r *release) appendText() {
	r.write()
	r.last().Writes().Appended = r.last().Writes().Volumes
}

// records returns a snapshot with the release, and with a database beside it.
func (r *release) records(t *testing.T) (*store.Snapshot, datasafety.Case) {
	app, db := &cluster.Service{}, &cluster.Service{}
	app.ID, app.Spec, app.PreviousSpec = "app", r.after, &r.before
	db.ID, db.Spec = "db", newSpec()
	db.Spec.Name = "db"

	change := &cluster.ServiceChange{Name: "app", ID: "app", Progress: cluster.ChangeMade}
	change.Spec, change.Before, change.SingleFiles = &r.after, &r.before, r.singleFiles
	stack := &cluster.Stack{ID: "s", Rollout: &cluster.Rollout{Changes: []*cluster.ServiceChange{change}}}

	records := store.New()
	store.NewLocal(records)
	objects := []cluster.Object{app, db}
	for _, task := range r.tasks {
		objects = append(objects, task)
	}
	for _, object := range objects { // one at a time, so that each task is newer than the one before
		groups := []store.Group{{Changes: []store.Change{store.Create(object)}}}
		if _, _, err := records.Propose(t.Context(), groups); err != nil {
			t.Fatal(err)
		}
	}
	return records.Snapshot(), datasafety.Case{Stack: stack, Service: app, To: &r.before}
}

func TestTheVerdictIsTheSameForAllCode(t *testing.T) {
	const goesBack, stays, isOpen = "goes back", "stays", "is open"
	runFor := func(d time.Duration) func(*release) {
		return func(r *release) {
			r.appendText()
			r.last().RunningAt, r.last().EndedAt = time.Unix(2, 0), time.Unix(2, 0).Add(d)
		}
	}

	for name, c := range map[string]struct {
		happen func(*release)
		want   string
	}{
		"nothing has changed":       {func(*release) {}, goesBack},
		"text was appended":         {(*release).appendText, goesBack},
		"a worker has died at once": {runFor(time.Second), goesBack},
		"a worker has been ready":   {runFor(time.Minute), stays},
		"a server has been ready": {func(r *release) {
			runFor(time.Second)(r)
			r.last().Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:80")}}
		}, stays},
		"a file has changed":       {(*release).write, stays},
		"the node has not scanned": {func(r *release) { r.last().Notes = nil }, stays},
		"the task still runs": {func(r *release) {
			r.appendText()
			r.last().Status.State, r.last().Writes().IsFinal = swarm.TaskStateStarting, false
		}, isOpen},
		"an earlier attempt has changed a file": {func(r *release) {
			r.write()
			restart := r.addTask(r.after, swarm.TaskStateFailed)
			restart.Attempt, restart.Notes = 1, cluster.NewTaskNotes(&cluster.Writes{IsFinal: true}, nil)
		}, stays},
		"the first attempts are forgotten": {func(r *release) { r.tasks, r.last().Attempt = r.tasks[1:], 5 }, stays},
		"an attempt in between is missing": {func(r *release) {
			restart := r.addTask(r.after, swarm.TaskStateFailed)
			restart.Attempt, restart.Notes = 2, cluster.NewTaskNotes(&cluster.Writes{IsFinal: true}, nil)
		}, stays},
		"the versions are compatible": {func(r *release) {
			r.write()
			r.after.Labels[cluster.LabelCompatible] = "true"
		}, goesBack},
	} {
		for kind, change := range map[string]func(*swarm.ContainerSpec){
			"an image": newImage, "a folder": newFiles, "a variable": newVariable, "a single file": newFiles,
		} {
			r, want := newRelease(change), c.want
			c.happen(r)
			if kind == "a single file" {
				r.singleFiles = []string{"/app"}
			}
			if kind == "a single file" || kind == "a variable" {
				want = goesBack
			}

			got := goesBack
			switch verdict := datasafety.Judge(r.records(t)); {
			case verdict.IsOpen:
				got = isOpen
			case verdict.KeepsNewProgram:
				got = stays
			}
			if got != want {
				t.Errorf("%s is new, and %s: the service %s, want that it %s", kind, name, got, want)
			}
		}
	}
}

func TestWritesCountUnderAnySpellingOfTheVolume(t *testing.T) {
	for _, c := range []struct {
		before, after string
		isSameVolume  bool
	}{
		{"data", "data", true},
		{"data", "other", false},
		{"app-{{.Task.Slot}}", "app-1", true},
		{"app-1", "{{.Service.Name}}-{{ .Task.Slot }}", true},
		{"app-{{.Task.Slot}}", "other-{{.Task.Slot}}", false},
		{"app-{{.Node.Hostname}}", "app-{{.Node.Hostname}}", true},
	} {
		r := newRelease(newImage)
		r.before.TaskTemplate.ContainerSpec.Mounts[0].Source = c.before
		r.after.TaskTemplate.ContainerSpec.Mounts[0].Source = c.after
		r.write()

		if got := datasafety.Judge(r.records(t)).KeepsNewProgram; got != c.isSameVolume {
			t.Errorf("a write to %s may have changed %s: got %t, want %t", c.after, c.before, got, c.isSameVolume)
		}
	}
}

func TestAWriterStaysWithAnotherThatHasChangedItsVolume(t *testing.T) {
	for name, c := range map[string]struct {
		happen func(*release)
		mount  mount.Mount
		stays  bool
	}{
		"a changed file": {(*release).write, mount.Mount{Source: "data"}, true},
		"another volume": {(*release).write, mount.Mount{Source: "other"}, false},
		"a mere reader":  {(*release).write, mount.Mount{Source: "data", ReadOnly: true}, false},
		"no change":      {func(*release) {}, mount.Mount{Source: "data"}, false},
		"a common log": {func(r *release) {
			r.appendText()
			r.last().RunningAt, r.last().EndedAt = time.Unix(2, 0), time.Unix(100, 0)
		}, mount.Mount{Source: "data"}, false},
	} {
		r, web := newRelease(newImage), newRelease(newImage)
		c.happen(r)
		c.mount.Type, c.mount.Target = mount.TypeVolume, "/data"
		web.before.TaskTemplate.ContainerSpec.Mounts[0], web.after.TaskTemplate.ContainerSpec.Mounts[0] = c.mount, c.mount

		snap, option := r.records(t)
		option.Service, option.To = &cluster.Service{}, &web.before
		option.Service.ID, option.Service.Spec = "web", web.after
		if got := datasafety.Judge(snap, option).KeepsNewProgram; got != c.stays {
			t.Errorf("with %s, the other service stays: got %t, want %t", name, got, c.stays)
		}

		// The same files may keep a reader.
		web.before.TaskTemplate.ContainerSpec.Mounts[0].ReadOnly = true
		if got, want := datasafety.ReadsChangedData(snap, option), c.stays || c.mount.ReadOnly; got != want {
			t.Errorf("with %s, a reader would meet changed data: got %t, want %t", name, got, want)
		}
	}
}

func TestTheSummaryHasOnlyEvidence(t *testing.T) {
	type summary = datasafety.Summary
	files := []string{"/data/a"}
	for name, c := range map[string]struct {
		happen func(*release)
		want   summary
	}{
		"nothing has happened":    {func(*release) {}, summary{LeftDataAlone: true}},
		"the node cannot tell":    {func(r *release) { r.last().Writes().HasNotConnected = false }, summary{}},
		"the node has not looked": {func(r *release) { r.last().Notes = nil }, summary{}},
		"text was appended":       {(*release).appendText, summary{LeftFiles: files, HasOnlyAppended: true}},
		"a file has changed":      {(*release).write, summary{LeftFiles: files}},
		"a host folder has changed": {func(r *release) {
			r.write()
			r.last().Writes().Volumes = []string{"/srv"}
		}, summary{LeftFiles: files, HostFolders: []string{"/srv"}, LeftDataAlone: true}},
		"the task has connected": {func(r *release) {
			r.last().Writes().HasConnected, r.last().Writes().HasNotConnected = true, false
		}, summary{Connected: []string{"app"}}},
	} {
		r := newRelease(newVariable)
		r.last().Writes().HasNotConnected = true
		c.happen(r)

		snap, option := r.records(t)
		if got := datasafety.Summarize(snap, option.Stack); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
