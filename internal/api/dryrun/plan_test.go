package dryrun

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func newDatabaseSpec() swarm.ServiceSpec {
	var s swarm.ServiceSpec
	s.Name, s.Labels = "blog_db", map[string]string{cluster.LabelStack: "blog"}
	s.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1))}
	s.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStopFirst}
	s.EndpointSpec = &swarm.EndpointSpec{Mode: "vip", Ports: []swarm.PortConfig{
		{Protocol: "tcp", TargetPort: 3306, PublishedPort: 3307, PublishMode: "ingress"},
	}}
	s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "netid"}}
	s.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{NanoCPUs: 5e8, MemoryBytes: 512 << 20}}
	s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
		Image:       "mariadb:11@sha256:" + strings.Repeat("a", 64),
		Env:         []string{"A=1", "B="},
		Mounts:      []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/data"}},
		Healthcheck: &container.HealthConfig{Test: []string{"CMD-SHELL", "ping db"}, Interval: 5 * time.Second},
		Secrets: []*swarm.SecretReference{
			{SecretID: "secretid", File: &swarm.SecretReferenceFileTarget{Name: "pw", UID: "0", GID: "0", Mode: 0o444}},
		},
	}
	return s
}

func formatPlan(t *testing.T, w wording, from, to any) string {
	t.Helper()
	s := store.New()
	store.NewLocal(s)
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		nw, secret := &cluster.Network{}, &cluster.Secret{}
		nw.ID, nw.Spec.Name = "netid", "blog_default"
		secret.ID, secret.Spec.Name = "secretid", "blog_pw"
		tx.Write(store.Create(nw))
		tx.Write(store.Create(secret))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	fields, err := comparison{s.Snapshot(), s.Snapshot(), w, nil}.diffSummaries(from, to)
	if err != nil {
		t.Fatal(err)
	}

	var lines []string
	for _, f := range fields {
		lines = append(lines, fmt.Sprintf("%s: %s → %s", f.Path, f.From, f.To))
	}
	return strings.Join(lines, "\n")
}

func TestANewServiceTakesAFewLines(t *testing.T) {
	const want = `Image:  → mariadb:11@sha256:aaaaaaaaaaaa…
Env:  → A=1, B=""
Mounts:  → data:/data
Healthcheck:  → Test=CMD-SHELL "ping db", Interval=5s
Secrets:  → blog_pw as pw
Limits:  → CPUs=0.5, Memory=512MiB
Networks:  → blog_default
Ports:  → 3307:3306`
	if diff := cmp.Diff(want, formatPlan(t, byFieldNames, nil, newDatabaseSpec())); diff != "" {
		t.Error(diff)
	}
}

func TestChangesAreWordedForPeople(t *testing.T) {
	type spec = swarm.ServiceSpec
	c := func(s *spec) *swarm.ContainerSpec { return s.TaskTemplate.ContainerSpec }
	for want, change := range map[string]func(*spec){
		"Replicas: 1 → 0":                           func(s *spec) { *s.Mode.Replicated.Replicas = 0 },
		"UpdateConfig.Parallelism: 1 → 0":           func(s *spec) { s.UpdateConfig.Parallelism = 0 },
		"Healthcheck.Interval: 5s → 2h":             func(s *spec) { c(s).Healthcheck.Interval = 2 * time.Hour },
		"Healthcheck.Interval: 5s → 1m30s":          func(s *spec) { c(s).Healthcheck.Interval = 90 * time.Second },
		"StopGracePeriod: 10s → 0s":                 func(s *spec) { c(s).StopGracePeriod = new(time.Duration) },
		"Secrets[pw].Mode: 0444 → 0400":             func(s *spec) { c(s).Secrets[0].File.Mode = 0o400 },
		"Secrets[pw]: blog_pw as pw → ":             func(s *spec) { c(s).Secrets = nil },
		"ReadOnly: false → true":                    func(s *spec) { c(s).ReadOnly = true },
		"Env[C]:  → true":                           func(s *spec) { c(s).Env = append(c(s).Env, "C=true") },
		"Env[A#2]:  → 2":                            func(s *spec) { c(s).Env = append(c(s).Env, "A=2") },
		"Mounts[/data]: data:/data → data:/data:ro": func(s *spec) { c(s).Mounts[0].ReadOnly = true },
		"Limits.Memory: 512MiB → 1.5GiB":            func(s *spec) { s.TaskTemplate.Resources.Limits.MemoryBytes *= 3 },
		"Limits.Memory: 512MiB → 536870913B":        func(s *spec) { s.TaskTemplate.Resources.Limits.MemoryBytes++ },
		"Networks[blog_default]: blog_default → ":   func(s *spec) { s.TaskTemplate.Networks = nil },
		"Ports[53/udp]:  → 53/udp (PublishMode=host)": func(s *spec) {
			dns := swarm.PortConfig{Protocol: "udp", TargetPort: 53, PublishMode: "host"}
			s.EndpointSpec.Ports = append([]swarm.PortConfig{dns}, s.EndpointSpec.Ports...)
		},
		"TaskTemplate.ContainerSpec.Init:  → false": func(s *spec) { c(s).Init = new(bool) }, // nothing else differs
	} {
		to := newDatabaseSpec()
		change(&to)
		if got := formatPlan(t, byFieldNames, newDatabaseSpec(), to); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSettingsHaveTheirComposeKeys(t *testing.T) {
	to := newDatabaseSpec()
	*to.Mode.Replicated.Replicas = 2
	c := to.TaskTemplate.ContainerSpec
	c.Labels = map[string]string{cluster.LabelPreStart: "[]", "Tier": "db"}
	c.DNSConfig = &swarm.DNSConfig{Search: []string{"lan"}}
	c.Secrets[0].File.Mode = 0o400

	const wantNew = `image:  → mariadb:11@sha256:aaaaaaaaaaaa…
deploy.replicas:  → 2
labels:  → Tier=db
pre_start:  → []
environment:  → A=1, B=""
volumes:  → data:/data
healthcheck:  → test=CMD-SHELL "ping db", interval=5s
dns_search:  → lan
secrets:  → blog_pw as pw (mode=0400)
deploy.resources.limits:  → cpus=0.5, memory=512MiB
networks:  → blog_default
ports:  → 3307:3306`
	if diff := cmp.Diff(wantNew, formatPlan(t, byComposeKeys, nil, to)); diff != "" {
		t.Error(diff)
	}

	const wantUpdate = `deploy.replicas: 1 → 2
labels[Tier]:  → db
pre_start:  → []
dns_search:  → lan
secrets[pw].mode: 0444 → 0400`
	if diff := cmp.Diff(wantUpdate, formatPlan(t, byComposeKeys, newDatabaseSpec(), to)); diff != "" {
		t.Error(diff)
	}
}

// fill sets every field below v to a value that is no default.
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Struct:
		for f, field := range v.Fields() {
			if f.IsExported() {
				fill(field)
			}
		}
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(1 << 40)
	}
}

// A field that is added to a spec needs a unit if it has one.
func TestNoSettingIsALongNumber(t *testing.T) {
	var s swarm.ServiceSpec
	fill(reflect.ValueOf(&s).Elem())

	var got []string
	for _, f := range ListSettings(s, store.New().Snapshot()) {
		if strings.Contains(f.To, fmt.Sprint(int64(1<<40))) {
			got = append(got, f.Path)
		}
	}

	counts := []string{"healthcheck.retries", "ulimits[0]", "oom_score_adj", "deploy.resources.limits.pids",
		"deploy.resources.reservations.generic_resources[0]", "mem_swappiness"}
	if diff := cmp.Diff(counts, got); diff != "" {
		t.Error(diff)
	}
}
