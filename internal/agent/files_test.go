package agent_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
)

func (f *fixture) createSecret(id, name, payload string, tmpl *swarm.Driver) {
	f.t.Helper()
	f.update(func(tx *store.Tx) {
		s := &cluster.Secret{}
		s.ID = id
		s.Spec.Name = name
		s.Spec.Templating = tmpl
		tx.Write(store.Create(s))
		tx.Write(store.Create(&cluster.SecretData{ID: id, Data: []byte(payload)}))
	})
}

func (f *fixture) createConfig(id, name, payload string, tmpl *swarm.Driver) {
	f.t.Helper()
	f.update(func(tx *store.Tx) {
		c := &cluster.Config{}
		c.ID = id
		c.Spec.Name = name
		c.Spec.Data = []byte(payload)
		c.Spec.Templating = tmpl
		tx.Write(store.Create(c))
	})
}

// taskWithFiles returns a task that uses the secret s1 and the config c1.
func taskWithFiles(id string) *cluster.Task {
	t := newTask(id, 0)
	c := t.Spec.ContainerSpec
	c.Args = []string{"sleep"}
	c.Env = []string{"SLOT={{.Task.Slot}}"}
	c.Hostname = "{{.Service.Name}}-{{.Node.Hostname}}"
	c.Secrets = []*swarm.SecretReference{{
		SecretID:   "s1",
		SecretName: "pass",
		File: &swarm.SecretReferenceFileTarget{
			Name: "password",
			UID:  "7",
			GID:  "8",
			Mode: 0o400,
		},
	}}
	c.Configs = []*swarm.ConfigReference{{
		ConfigID:   "c1",
		ConfigName: "page",
		File: &swarm.ConfigReferenceFileTarget{
			Name: "etc/page",
			Mode: 0o444,
		},
	}}
	return t
}

func TestATaskGetsItsSecretsAndConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		eng := fake.New()
		t.Cleanup(eng.Close)
		if err := eng.AddRemoteImage("hello:1"); err != nil {
			t.Fatal(err)
		}

		f.customEngine = eng
		const canary = "canary-9e3d"
		f.createSecret("s1", "pass", canary, nil)
		f.createConfig("c1", "page", `slot {{env "SLOT"}} of {{.Service.Name}} on {{.Node.Hostname}}: {{secret "password"}}`, &swarm.Driver{Name: "golang"})
		stop := f.startAgent()
		f.createTasks(taskWithFiles("a"))
		st := f.waitForState("a", swarm.TaskStateRunning)
		want := []engine.File{
			{
				Target: "/run/secrets/password",
				UID:    7,
				GID:    8,
				Mode:   0o400,
				Data:   []byte(canary),
			},
			{Target: "/etc/page", Mode: 0o444, Data: []byte("slot 1 of web on host1: " + canary)},
		}
		if d := cmp.Diff(want, eng.Files(st.ContainerStatus.ContainerID)); d != "" {
			t.Error(d)
		}

		in, err := eng.Inspect(t.Context(), st.ContainerStatus.ContainerID)
		if err != nil || in.Config.Hostname != "web-host1" || in.Config.Env[0] != "SLOT=1" {
			t.Errorf("inspect %+v, %v", in.Config, err)
		}

		// The state directory must not contain the secret.
		settle(5 * time.Second)
		stop()
		err = filepath.WalkDir(f.dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}

			data, err := os.ReadFile(path)
			if strings.Contains(string(data), canary) {
				t.Errorf("%s holds the secret", path)
			}

			return err
		})
		if err != nil {
			t.Error(err)
		}

		// A restarted agent adopts the container unchanged.
		f.startAgent()
		settle(5 * time.Second)
		if d := cmp.Diff(want, eng.Files(st.ContainerStatus.ContainerID)); d != "" {
			t.Error(d)
		}

		f.setDesired("a", swarm.TaskStateShutdown)
		f.waitForState("a", swarm.TaskStateShutdown)
		if left := eng.Files(st.ContainerStatus.ContainerID); left != nil {
			t.Errorf("an exited container still has %v", left)
		}
	})
}

// The task in this test has more files than fit in the frame that assigns it.
func TestATaskWaitsForItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		settle(time.Second)
		long := strings.Repeat("x", 1<<20)
		task := newTask("a", 0)
		for i := range 40 {
			id := fmt.Sprintf("c%02d", i)
			f.createConfig(id, id, long, nil)
			task.Spec.ContainerSpec.Configs = append(task.Spec.ContainerSpec.Configs, &swarm.ConfigReference{
				ConfigID:   id,
				ConfigName: id,
				File:       &swarm.ConfigReferenceFileTarget{Name: id},
			})
		}

		f.createTasks(task)
		f.waitForState("a", swarm.TaskStateRunning)
	})
}

func TestABadTemplateShowsNoSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.createSecret("s1", "pass", `{{ canary-77`, &swarm.Driver{Name: "golang"})
		f.createConfig("c1", "page", "x", nil)
		f.startAgent()
		f.createTasks(taskWithFiles("a"))
		st := f.waitForState("a", swarm.TaskStateRejected)
		if strings.Contains(st.Err, "canary") || !strings.HasPrefix(st.Err, "secret pass: the template is not valid") {
			t.Errorf("the task reports %q", st.Err)
		}
	})
}
