package gate_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/drill"
	"shoal.dev/shoal/internal/control/privilege"
	"shoal.dev/shoal/internal/control/roles"
)

// adminReason is a reason why only an admin may enter shop_web: a setting of its own, or of its neighbor shop_proxy.
type adminReason struct {
	refusal      string
	web, proxy   string // fields of their specs, in JSON
	stopsInDrill bool
}

func inContainer(fields string) string   { return `"TaskTemplate":{"ContainerSpec":{` + fields + `}}` }
func withLabel(key, value string) string { return fmt.Sprintf(`"Labels":{%q:%q}`, key, value) }
func onNetwork(id string) string         { return `"TaskTemplate":{"Networks":[{"Target":"` + id + `"}]}` }

func withVolume(name, options string) string {
	return inContainer(`"Mounts":[{"Type":"volume","Target":"/v","Source":"` + name + `","VolumeOptions":{` + options + `}}]`)
}

func withPrivilegedHook(label string) string {
	return inContainer(withLabel(label, `[{"command":["true"],"privileged":true}]`))
}

var dataVolume = withVolume("shop_data", "")

var adminReasons = []adminReason{
	{"privileges", withLabel("shoal.privileged", "true"), "", true},
	{"devices", withLabel("shoal.devices", "/dev/null"), "", true},
	{"shoal.pre-start", withPrivilegedHook("shoal.pre-start"), "", true},
	{"shoal.post-start", withPrivilegedHook("shoal.post-start"), "", true},
	{"shoal.pre-stop", withPrivilegedHook("shoal.pre-stop"), "", true},
	{"GPUs", inContainer(withLabel("shoal.gpus", "all")), "", false},
	{"devices", withLabel("shoal.device-rules", "b *:* rwm"), "", true},
	{"pid: host", inContainer(withLabel("shoal.pid", "host")), "", true},
	{"ipc: host", inContainer(withLabel("shoal.ipc", "host")), "", true},
	{"the runtime", inContainer(withLabel("shoal.runtime", "runc")), "", false},
	{"CPU shares", inContainer(withLabel("shoal.cpu-shares", "1025")), "", false},
	{"host's network", onNetwork("host"), "", true},
	{"bind mount", inContainer(`"Mounts":[{"Type":"bind","Source":"/srv","Target":"/v"}]`), "", true},
	{"/etc/localtime", inContainer(`"Mounts":[{"Type":"bind","Source":"/etc/localtime","Target":"/v"}]`), "", false},
	{"driver", withVolume("shop_data", `"DriverConfig":{"Options":{"type":"nfs"}}`), "", true},
	{"NET_ADMIN", inContainer(`"CapabilityAdd":["NET_ADMIN"]`), "", true},
	{"IPC_LOCK", inContainer(`"CapabilityAdd":["IPC_LOCK"]`), "", false},
	{"Seccomp", inContainer(`"Privileges":{"Seccomp":{"Mode":"unconfined"}}`), "", false},
	{"AppArmor", inContainer(`"Privileges":{"AppArmor":{"Mode":"disabled"}}`), "", false},
	{"sysctl", inContainer(`"Sysctls":{"kernel.shmmax":"9"}`), "", false},
	{"ulimit", inContainer(`"Ulimits":[{"Name":"rtprio"}]`), "", false},
	{"OomScoreAdj", inContainer(`"OomScoreAdj":-1000`), "", false},
	{"CredentialSpec", inContainer(`"Privileges":{"CredentialSpec":{"File":"f"}}`), "", false}, // not on the allow list

	{"a namespace of service", inContainer(withLabel("shoal.pid-of", "proxy")), "", false},
	{"a namespace of service", inContainer(withLabel("shoal.network-of", "proxy")), "", false},
	{"one of its namespaces", "", inContainer(withLabel("shoal.pid-of", "web")), false},
	{"one of its namespaces", "", inContainer(withLabel("shoal.network-of", "web")), false},
	{"access to its node", dataVolume, dataVolume + "," + withLabel("shoal.privileged", "true"), false},
	{"access to its node", dataVolume, dataVolume + "," + onNetwork("host"), false},

	{"node's network", onNetwork("bridge"), "", false},
	{"is not the stack's", onNetwork("ingressid"), "", false},
	{"blog_data", withVolume("blog_data", ""), "", false},
	{"blog_key", inContainer(`"Secrets":[{"SecretID":"k","SecretName":"blog_key"}]`), "", false},
	{"blog_conf", inContainer(`"Configs":[{"ConfigID":"c","ConfigName":"blog_conf"}]`), "", false},
	{"mounted image", inContainer(`"Mounts":[{"Type":"image","Source":"swarm.alt/blog/web@` + blogImage + `"}]`), "", false},
}

// routesThatOnlyLook lists the open routes to a task's node that need no right to a shell. Any other must be refused.
var routesThatOnlyLook = []string{"GET /containers/{name}/json", "GET /containers/{name}/logs"}

// pathsWithoutEntry lists the open paths, without [shoalapi.Prefix], that change something but lead to no running task.
// Package roles checks the records that they write.
var pathsWithoutEntry = strings.Fields(`
	/alerts/silences /alerts/silences/{id} /auth /build /commands/{id} /configs/create /configs/{id}
	/configs/{id}/rotate /configs/{id}/update /dryruns /dryruns/{id} /files /follows/{id} /follows/{id}/key
	/follows/{id}/sync /images /networks/create /networks/{id} /previews /previews/{id} /secrets/create
	/secrets/{id} /secrets/{id}/rotate /secrets/{id}/update /services/create /services/{id} /services/{id}/commands
	/services/{id}/promote /services/{id}/rebalance /services/{id}/run /services/{id}/update
	/stacks/{id}/maintenance /stacks/{id}/operations /stacks/{id}/sleep /stacks/{id}/wake
	/stacks/{id}/protection /stacks/{id}/restore /stacks/{id}/revisions /stacks/{id}/rollback /stacks/{id}/variables
	/unlock /stacks/{id}/ignored-files /stacks/{id}/folder/node
	/stacks/{id}/folder/state /stacks/{id}/folder/pull /stacks/{id}/folder/upload /stacks/{id}/folder/push
	/stacks/{id}/folder/copies`)

// give adds settings to a service and its tasks, and returns one of its replicas.
func (f *fixture) give(service, settings string) (replica *cluster.Task) {
	f.t.Helper()
	_, err := f.swarm.Store.Update(f.t.Context(), func(tx *store.Tx) error {
		stored, _ := store.Get[*cluster.Service](tx.Snapshot, service)
		s := stored.Clone().(*cluster.Service)
		if err := json.Unmarshal([]byte("{"+settings+"}"), &s.Spec); err != nil {
			return err
		}
		tx.Write(store.PutBoth(s))

		for _, old := range slices.AppendSeq(slices.Collect(tx.TasksByService(service)), tx.SideTasks(service)) {
			t := cluster.ShallowCopy(old)
			t.Labels, t.Spec, t.Access = s.Spec.Labels, s.Spec.TaskTemplate, cluster.AccessOf(s)
			if t.IsSide() {
				t.Spec = cluster.NewSideTask(s, *t.Side, t.ID, t.CreatedAt).Spec
			} else {
				replica = t
			}
			tx.Write(store.PutBoth(t))
		}

		sw := cluster.ShallowCopy(tx.Swarm())
		sw.Level = cluster.Level
		tx.Write(store.PutBoth(sw))
		return nil
	})
	if err != nil {
		f.t.Fatal(err)
	}
	return replica
}

// listWaysIn returns each way into shop_web, as a function that returns why the operator was refused, or "". It creates
// the handles of execs and debug containers now, so that their later use shows whether rights are checked again.
func (f *fixture) listWaysIn() map[string]func() string {
	ctx, c := roles.WithPerson(f.t.Context(), *operator), f.swarm.Control
	refusalIn := func(err error) string {
		if err != nil && !errdefs.IsPermissionDenied(err) {
			f.t.Errorf("got %v, want success or a refusal", err)
		}
		if err == nil {
			return ""
		}
		return err.Error()
	}

	ways := map[string]func() string{
		"the console's shell": func() string { return refusalIn(c.AllowShell(ctx, "web")) },
		"service run": func() string {
			_, err := c.StartCommand(ctx, "shop_web", shoalapi.Command{Args: []string{"true"}})
			return refusalIn(err)
		},
		"service update": func() string {
			old, _ := store.Get[*cluster.Service](f.swarm.Store.Snapshot(), "shop_web")
			spec := newService("shop_web").Spec
			spec.Mode, spec.TaskTemplate.ContainerSpec.Image = old.Spec.Mode, "hello:2"
			_, err := c.UpdateService(ctx, old.ID, old.Version.Index, spec, control.UpdateOptions{})
			return refusalIn(err)
		},
	}

	open := readOpenRoutes(f.t)
	for _, method := range methods {
		for _, pattern := range httpapi.Patterns(method) {
			name := nameRoute(method, pattern)
			if open[name] == "" || slices.Contains(routesThatOnlyLook, name) {
				continue
			}

			request, headers, _ := f.newRequest(method, pattern)
			if got, _ := f.mustPass(operator, request, headers...); !f.hasReachedNode() {
				f.wantNoEntry(got, pattern)
				continue
			}

			ways[name] = func() string {
				if status, body := f.call(operator, request, headers...); status == http.StatusForbidden && !f.hasReachedNode() {
					return "403 " + body
				}
				return ""
			}
		}
	}
	return ways
}

func (f *fixture) hasReachedNode() bool {
	return slices.ContainsFunc(f.passed, func(p passed) bool { return p.Header.Get(shoalapi.HeaderNode) != "" })
}

func (f *fixture) wantNoEntry(got passed, pattern string) {
	onlyReads := got.Method == http.MethodGet || got.Method == http.MethodHead
	if !onlyReads && !slices.Contains(pathsWithoutEntry, strings.TrimPrefix(pattern, shoalapi.Prefix)) {
		f.t.Errorf("%s has no row: check it with request.enter, or add it to pathsWithoutEntry", pattern)
	}
}

func TestEveryWayInIsOpenWithoutAReason(t *testing.T) {
	f := newFixture(t)
	f.give("shop_web", "")
	for name, enter := range f.listWaysIn() {
		if got := enter(); got != "" {
			t.Errorf("%s: got %q, want it to pass", name, got)
		}
	}
}

func TestEveryReasonForAnAdminClosesEveryWayIn(t *testing.T) {
	for _, reason := range adminReasons {
		t.Run(reason.refusal, func(t *testing.T) {
			f := newFixture(t)
			f.putImages()
			ways := f.listWaysIn()
			f.give("shop_proxy", reason.proxy)
			task := f.give("shop_web", reason.web)

			for name, enter := range ways {
				got := enter()
				lacksBody := got != "" && strings.HasPrefix(name, "HEAD ")
				if !lacksBody && !strings.Contains(got, reason.refusal) {
					t.Errorf("%s: got %q, want a refusal with %q", name, got, reason.refusal)
				}
			}

			if got := drill.FindRefusal(task); (got != "") != reason.stopsInDrill {
				t.Errorf("a drill: got %q, want a refusal: %t", got, reason.stopsInDrill)
			}
		})
	}
}

func TestNoOperatorJoinsANamespace(t *testing.T) {
	for _, label := range cluster.DonorLabels {
		f, sidecar := newFixture(t), newService("shop_sidecar").Spec
		f.give("shop_web", "")
		sidecar.TaskTemplate.ContainerSpec.Labels = map[string]string{label: "web"}

		_, err := f.swarm.Control.CreateService(roles.WithPerson(t.Context(), *operator), sidecar, control.UpdateOptions{})
		if !errdefs.IsPermissionDenied(err) {
			t.Errorf("%s: got %v, want a refusal", label, err)
		}
	}
}

func TestEveryPrivilegeIsAReasonForAnAdmin(t *testing.T) {
	hasRow := map[privilege.Kind]bool{}
	for _, reason := range adminReasons {
		for _, p := range privilege.OfTask(newFixture(t).give("shop_web", reason.web)) {
			hasRow[p.Kind] = true
		}
	}

	for kind := range privilege.KindCount {
		if !hasRow[kind] {
			t.Errorf("privilege.Kind %d has no row: add one to adminReasons", kind)
		}
	}
}
