package control_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/roles"
)

// twoStacks is a swarm with the stacks shop, which anna operates, and bank.
type twoStacks struct {
	*control.Control
	t     *testing.T
	store *store.Store
	root  context.Context
	anna  context.Context
	// vera operates shop too, and views everything, so that the fence meets what does not exist for anna.
	vera context.Context
}

func inStack(stack string) map[string]string { return map[string]string{cluster.LabelStack: stack} }

func newTwoStacks(t *testing.T) *twoStacks {
	w := &twoStacks{t: t, root: roles.WithPerson(t.Context(), roles.Admin("root", "socket"))}
	w.anna = roles.WithPerson(t.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:shop"}})
	w.vera = roles.WithPerson(t.Context(),
		roles.Person{Name: "vera", Grants: []cluster.Grant{"operator:shop", "viewer"}})
	w.Control, w.store = controltest.New(t, fakeRegistry{})

	sw := *w.store.Snapshot().Swarm()
	sw.Level = cluster.Level
	sw.Spec.Labels = map[string]string{cluster.LabelAllowPrivileged: "true"}
	w.put(store.PutBoth(&sw))

	for name, labels := range map[string]map[string]string{
		"shop_own": inStack("shop"), "bank_own": inStack("bank"), "common": {"shoal.shared": "true"}, "loose": nil,
	} {
		request := network.CreateRequest{Name: name, Driver: "overlay", Labels: labels}
		w.want(errorOf(w.CreateNetwork(w.root, request)), "")

		secret := &cluster.Secret{}
		secret.ID = name
		secret.Spec.Annotations = swarm.Annotations{Name: name, Labels: labels}
		w.put(store.Create(secret))
	}

	w.want(w.deploy(w.root, "bank_db", onTask(`"Networks":[{"Target":"bank_own","Aliases":["db"]}]`)), "")
	w.want(w.deploy(w.root, "bank_web", onTask(`"Networks":[{"Target":"bank_own"},{"Target":"common"}]`),
		hostPort(9000), router("bank", "rule", "Host(`bank.test`)"), router("bank", "middlewares", "login"),
		label("traefik.http.services.vault.loadbalancer.server.port", "80")), "")
	w.want(w.deploy(w.root, "shop_eu_web"), "")
	w.put(store.Create(&cluster.Volume{ID: "v", Name: "shop_us_data", Owners: []string{"stack shop_us"}}))
	return w
}

func errorOf[T any](_ T, err error) error { return err }

func (w *twoStacks) put(c store.Change) {
	w.t.Helper()
	w.want(errorOf(w.store.Update(w.root, func(tx *store.Tx) error {
		tx.Write(c)
		return nil
	})), "")
}

// want expects success if refusal is empty, and else a PermissionDenied error with that text.
func (w *twoStacks) want(err error, refusal string) {
	w.t.Helper()
	denied := errdefs.IsPermissionDenied(err) && strings.Contains(err.Error(), refusal)
	if refusal == "" && err != nil || refusal != "" && !denied {
		w.t.Fatalf("got %v, want refusal %q", err, refusal)
	}
}

// specWith returns the spec of STACK_NAME, with settings in JSON.
func (w *twoStacks) specWith(name string, settings ...string) swarm.ServiceSpec {
	w.t.Helper()
	s := spec(name, 1)
	s.Labels = inStack(name[:strings.LastIndex(name, "_")])
	for _, setting := range settings {
		w.want(json.Unmarshal([]byte("{"+setting+"}"), &s), "")
	}
	return s
}

func (w *twoStacks) deploy(ctx context.Context, name string, settings ...string) error {
	s := w.specWith(name, settings...)
	if old, ok := w.store.Snapshot().ServiceByName(name); ok {
		return errorOf(w.UpdateService(ctx, name, old.Version.Index, s, control.UpdateOptions{}))
	}
	return errorOf(w.CreateService(ctx, s, control.UpdateOptions{}))
}

func (w *twoStacks) rollBack(ctx context.Context, name string) error {
	old, _ := w.store.Snapshot().ServiceByName(name)
	return errorOf(w.UpdateService(ctx, name, old.Version.Index, old.Spec, control.UpdateOptions{Rollback: "previous"}))
}

func onTask(fields string) string      { return `"TaskTemplate":{` + fields + `}` }
func onContainer(fields string) string { return onTask(`"ContainerSpec":{` + fields + `}`) }
func label(key, value string) string   { return fmt.Sprintf(`"Labels":{%q:%q}`, key, value) }

func router(name, option, value string) string {
	return label("traefik.http.routers."+name+"."+option, value)
}

func hostPort(n int) string {
	return fmt.Sprintf(`"EndpointSpec":{"Ports":[{"TargetPort":80,"PublishedPort":%d,"PublishMode":"host"}]}`, n)
}

func withVolume(name, options string) string {
	return onContainer(fmt.Sprintf(
		`"Mounts":[{"Type":"volume","Target":"/v","Source":%q,"VolumeOptions":{%s}}]`, name, options))
}

// mountingImage mounts the image whose digest repeats a digit.
func mountingImage(digit string) string {
	return onContainer(`"Mounts":[{"Type":"image","Target":"/f","ImageOptions":{"Subpath":"f"},` +
		`"Source":"swarm.alt/shop/files@sha256:` + strings.Repeat(digit, 64) + `"}]`)
}

func TestFenceAroundImageMounts(t *testing.T) {
	w := newTwoStacks(t)
	for digit, stack := range map[string]string{"1": "shop", "2": "bank", "3": ""} {
		w.put(store.Create(&cluster.Image{ID: "sha256:" + strings.Repeat(digit, 64), Stack: stack}))
	}

	w.want(w.deploy(w.anna, "shop_web", mountingImage("1")), "")
	wantAbsent(t, w.deploy(w.anna, "shop_web", mountingImage("2")))
	wantAbsent(t, w.deploy(w.anna, "shop_web", mountingImage("3")))
}

func TestOperatorCannotNameAnotherStacksImageByItsID(t *testing.T) {
	w := newTwoStacks(t)
	own, other := "sha256:"+strings.Repeat("1", 64), "sha256:"+strings.Repeat("2", 64)
	w.put(store.Create(&cluster.Image{ID: own, Stack: "shop"}))
	w.put(store.Create(&cluster.Image{ID: other, Stack: "bank"}))

	running := func(image string) string { return onContainer(fmt.Sprintf(`"Image":%q`, image)) }
	for _, image := range []string{other, "app@" + other} {
		step := label(cluster.LabelPreStart, fmt.Sprintf(`[{"image":%q}]`, image))
		w.want(w.deploy(w.anna, "shop_web", running(image)), "is not the stack's")
		w.want(w.deploy(w.anna, "shop_web", onContainer(step)), "is not the stack's")
	}
	for _, image := range []string{own, "db:latest", "222:1"} {
		w.want(w.deploy(w.anna, "shop_web", running(image)), "")
	}
}

// An admin takes a service's privileges away, but a step holds the update. Its tasks still get the earlier template.
func TestTheFenceCoversTheTemplateInForce(t *testing.T) {
	w := newTwoStacks(t)
	step := onContainer(label(cluster.LabelPreStart, `[{"command":["migrate"]}]`))
	w.want(w.deploy(w.root, "shop_agent", label(cluster.LabelPrivileged, "true"), mountingSecret("shop_own"),
		withVolume("shop_data", "")), "")
	w.want(w.deploy(w.root, "shop_agent", step), "")

	w.want(errorOf(w.RotateSecret(w.anna, "shop_own", []byte("script"))), "privileges")
	w.want(w.deploy(w.anna, "shop_agent", step, `"UpdateConfig":{"FailureAction":"rollback"}`), "privileges")
	w.want(w.deploy(w.anna, "shop_web", withVolume("shop_data", "")), "shop_data")
	w.want(w.deploy(w.anna, "shop_agent", step, `"Mode":{"Replicated":{"Replicas":2}}`), "")
}

func mountingSecret(name string) string {
	return onContainer(fmt.Sprintf(`"Secrets":[{"SecretID":%q,"SecretName":%[1]q,"File":{"Name":"s"}}]`, name))
}

const (
	bindDriver    = `"DriverConfig":{"Options":{"type":"none","o":"bind","device":"/srv"}}`
	threeReplicas = `"Mode":{"Replicated":{"Replicas":3}}`
)

var (
	bindMount = onContainer(`"Mounts":[{"Type":"bind","Source":"/srv","Target":"/srv"}]`)
	nextImage = onContainer(`"Image":"hello:2"`)
)

func TestFenceAroundANewService(t *testing.T) {
	ownSite := router("shop", "rule", "Host(`shop.test`)") + ","
	for _, c := range []struct{ setting, refusal string }{
		{onContainer(`"Env":["A=b"],"Privileges":{"NoNewPrivileges":true},"CapabilityAdd":[],"Init":true`), ""},
		{onContainer(`"Healthcheck":{"Test":["CMD","true"]},"Ulimits":[{"Name":"nofile","Soft":99,"Hard":99}]`), ""},
		{onContainer(`"DNSConfig":{"Nameservers":["192.0.2.1"]},"Sysctls":{"net.core.somaxconn":"9"}`), ""},
		{onContainer(`"CapabilityAdd":["CAP_SYS_ADMIN"]`), "the capability CAP_SYS_ADMIN"},
		{onContainer(`"Privileges":{"Seccomp":{"Mode":"unconfined"}}`), "Seccomp"},
		{onContainer(`"Privileges":{"AppArmor":{"Mode":"disabled"}}`), "AppArmor"},
		{onContainer(`"OomScoreAdj":-1000`), "OomScoreAdj"},
		{onContainer(`"Sysctls":{"kernel.shmmax":"9"}`), "sysctl"},
		{onContainer(`"Ulimits":[{"Name":"rtprio","Soft":9,"Hard":9}]`), "ulimit"},
		{onContainer(label(cluster.LabelStack, "bank")), "container label"},
		{onTask(`"LogDriver":{"Name":"syslog"}`), "log driver"},
		{label("shoal.privileged", "true"), "privileges"},
		{label("shoal.devices", "/dev/null"), "devices"},
		{label("shoal.tomorrow", "1"), `"shoal.tomorrow"`},
		{label(cluster.LabelStack, "bank"), "ask an admin for the role operator:bank"},
		{`"Name":"bank_cache"`, "does not start with shop_"},

		{bindMount, `bind mount of "/srv"`},
		{withVolume("shop_data{{.Task.Slot}}", ""), ""},
		{withVolume("shop_data", bindDriver), "driver options"},
		{withVolume("bank_data", ""), "does not start with shop_"},
		{withVolume("bank_data", label("shoal.shared", "true")), `"shoal.shared"`},
		{withVolume("shop_us_data", ""), "another stack"},
		{withVolume("shop_data", label("shoal.copies", "1")), ""},
		{withVolume("shop_data", label("shoal.freeze", "20s")), ""},
		{withVolume("shop_eu_data", ""), "another stack"},
		{withVolume("shop_{{.Service.Name}}", ""), "template"},
		{mountingSecret("shop_own"), ""},
		{mountingSecret("common"), ""},
		{mountingSecret("bank_own"), "shoal.shared"},
		{mountingSecret("loose"), "shoal.shared"},

		{onTask(`"Networks":[{"Target":"shop_own","Aliases":["db"]},{"Target":"common","Aliases":["web"]}]`), ""},
		{onTask(`"Networks":[{"Target":"bank_own"}]`), "shoal.shared"},
		{onTask(`"Networks":[{"Target":"host"}]`), "the host's network"},
		{onTask(`"Networks":[{"Target":"common","Aliases":["DB"]}]`), `"db" on network common`},
		{onTask(`"Networks":[{"Target":"common"}],"ContainerSpec":{"Hostname":"pay.test"}`), `"pay.test"`},
		{hostPort(8080), ""},
		{hostPort(22), "port 22"},
		{hostPort(2377), "port 2377"},
		{hostPort(9000), "another stack"},

		{label("shoal.http", "shop.test"), ""},
		{label("shoal.dns", "shop.test"), `"shoal.dns"`},
		{label("shoal.http", "*.shop.test"), "not limited"},
		{label("shoal.http", "BANK.test/login"), "bank.test"},
		{label("shoal.edge", "false") + "," + router("x", "rule", "Host(`bank.test`)"), "bank.test"},
		{router("x", "rule", "Host(`shop.test`) || Path(`/login`)"), "not limited"},
		{ownSite + router("shop", "service", "vault"), `load balancer "vault"`},
		{label("traefik.http.middlewares.login.compress", "true"), `middleware "login"`},
		{label("traefik.http.middlewares.m.forwardauth.address", "http://auth.test"), "forwardauth"},
	} {
		t.Run(c.setting, func(t *testing.T) {
			w := newTwoStacks(t)
			before := w.store.Index()
			w.want(w.deploy(w.vera, "shop_web", c.setting), c.refusal)
			if written := w.store.Index() != before; written != (c.refusal == "") {
				t.Errorf("written: %v", written)
			}
		})
	}
}

func TestOperatorOnlyScalesAndRestartsOutsideTheFence(t *testing.T) {
	w := newTwoStacks(t)
	script := mountingSecret("shop_own")
	w.want(w.deploy(w.root, "shop_web", bindMount, script), "")

	w.want(w.deploy(w.anna, "shop_web", bindMount, script, threeReplicas, onTask(`"ForceUpdate":1`)), "")
	w.want(w.deploy(w.anna, "shop_web", bindMount, script, nextImage), "bind mount")
	w.want(errorOf(w.RotateSecret(w.anna, "shop_own", []byte("new"))), "bind mount")
	w.want(w.RemoveService(w.anna, "shop_web"), "bind mount")

	w.want(w.deploy(w.root, "shop_web", script), "")
	w.want(w.rollBack(w.anna, "shop_web"), "bind mount")
	w.want(errorOf(w.RotateSecret(w.anna, "shop_own", []byte("new"))), "")
	w.want(w.RemoveService(w.anna, "shop_web"), "")
}

func TestOperatorKeepsWhatAnAdminGave(t *testing.T) {
	w := newTwoStacks(t)
	shared := bindDriver + "," + label("shoal.shared", "true")
	given := hostPort(25) + "," + label("shoal.http", "bank.test/shop") + "," + withVolume("media", shared)
	w.want(w.deploy(w.root, "shop_web", given), "")

	w.want(w.deploy(w.anna, "shop_web", given, nextImage), "")
	w.want(w.deploy(w.anna, "shop_web", given, label("shoal.http", "bank.test/")), "bank.test")
	w.want(w.deploy(w.anna, "shop_web", given, withVolume("bank_data", shared)), "shoal.shared")
}

func TestOperatorAddsOnlyFreeNamesByTLSDomains(t *testing.T) {
	w := newTwoStacks(t)
	site := router("shop", "rule", "Host(`shop.test`)") + "," + router("shop", "tls", "true")
	domain := func(option, name string) string { return router("shop", "tls.domains[0]."+option, name) }
	w.want(w.deploy(w.anna, "shop_web", site), "")

	w.want(w.deploy(w.anna, "shop_web", site, domain("main", "*.test.org")), "*.test.org")
	w.want(w.deploy(w.anna, "shop_web", site, domain("main", "shop.test"), domain("sans", "bank.test")), "bank.test")
	w.want(w.deploy(w.anna, "shop_web", site, domain("main", "www.shop.test")), "")

	given := domain("main", "*.test.org")
	w.want(w.deploy(w.root, "shop_web", site, given), "")
	w.want(w.deploy(w.anna, "shop_web", site, given, domain("sans", "www.shop.test")), "")
	w.want(w.deploy(w.anna, "shop_web", site, given, domain("sans", "*.test.net")), "*.test.net")
}

func TestOperatorCannotDropBackupSettings(t *testing.T) {
	w := newTwoStacks(t)
	w.put(store.Create(&cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "offsite"}}))
	backedUp := withVolume("shop_data", label("shoal.backup", "offsite"))
	w.want(w.deploy(w.anna, "shop_db", backedUp), "shoal.backup")
	w.want(w.deploy(w.root, "shop_db", backedUp), "")

	w.want(w.deploy(w.anna, "shop_db", backedUp, nextImage), "")
	w.want(w.deploy(w.anna, "shop_db", withVolume("shop_data", "")), "shoal.backup")
	w.want(w.deploy(w.anna, "shop_db"), "")
}

func TestOperatorCannotReachAServiceOutsideTheFenceByItsVolume(t *testing.T) {
	for _, settings := range []string{
		withVolume("shop_data", bindDriver),
		withVolume("shop_data", "") + "," + label("shoal.privileged", "true"),
	} {
		w := newTwoStacks(t)
		w.want(w.deploy(w.root, "shop_agent", settings), "")
		w.want(w.deploy(w.anna, "shop_web", withVolume("shop_data", "")), "shop_data")
	}
}

func TestFenceAroundOtherChanges(t *testing.T) {
	w := newTwoStacks(t)
	w.want(w.deploy(w.anna, "shop_web"), "")
	w.want(w.deploy(w.anna, "shop_web", label(cluster.LabelStack, "bank")), "move it")
	w.want(w.deploy(w.vera, "bank_db", label(cluster.LabelStack, "shop")), "operator:bank")
	w.want(errorOf(w.RotateSecret(w.anna, "common", []byte("x"))), "no stack")
	w.want(w.GrantRoles(w.anna, cluster.AccountRequest{Name: "group:x", Roles: []string{"admin"}}), "admin role")

	request := network.CreateRequest{Name: "shop_new", Driver: "overlay", Labels: inStack("shop")}
	request.Options = map[string]string{cluster.OptionVNI: "5000"}
	w.want(errorOf(w.CreateNetwork(w.anna, request)), "driver option")
	request.Options = map[string]string{"encrypted": ""}
	w.want(errorOf(w.CreateNetwork(w.anna, request)), "")

	secret := swarm.SecretSpec{Driver: &swarm.Driver{Name: "vault"}}
	secret.Annotations = swarm.Annotations{Name: "shop_key", Labels: inStack("shop")}
	w.want(errorOf(w.CreateSecret(w.anna, secret)), "SecretSpec.Driver")

	saveRevision := func(s swarm.ServiceSpec) error {
		config := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "shop.revision.1", Labels: inStack("shop")}}
		config.Labels[cluster.LabelRevision] = "1"
		config.Data, _ = json.Marshal(map[string]any{"Services": map[string]any{s.Name: s}})
		return errorOf(w.CreateConfig(w.anna, config))
	}
	w.want(saveRevision(w.specWith("shop_web", bindMount)), "bind mount")
	w.want(saveRevision(w.specWith("bank_db")), "not in the stack")
	w.want(saveRevision(w.specWith("shop_web")), "")
}

func TestShellNeedsAConfinedTask(t *testing.T) {
	w := newTwoStacks(t)
	for id, s := range map[string]swarm.ServiceSpec{
		"plain": w.specWith("shop_web"), "bound": w.specWith("shop_web", bindMount), "foreign": w.specWith("bank_db"),
	} {
		task := &cluster.Task{ServiceName: s.Name, Task: swarm.Task{ID: id, Slot: 1, Spec: s.TaskTemplate}}
		task.Labels = s.Labels
		w.put(store.Create(task))
	}

	w.want(w.AllowShell(w.anna, "plain"), "")
	w.want(w.AllowShell(w.anna, "bound"), "bind mount")
	w.want(w.AllowShell(w.vera, "foreign"), "operator:bank")
	w.want(w.AllowShell(w.root, "bound"), "")
	w.wantActivity(w.root, cluster.AuditQuery{Limit: 2}, "anna shell task shop_web.1", "root shell task shop_web.1")
}

func TestConsoleAndServicesDoNotSharePortsOrNames(t *testing.T) {
	w := newTwoStacks(t)
	w.put(store.Create(&cluster.Edge{Enabled: true}))
	w.want(w.ServeConsole(w.root, cluster.ConsoleSpec{Host: "Console.test"}), "")

	for want, err := range map[string]error{
		"in use by service bank_web": w.ServeConsole(w.root, cluster.ConsoleSpec{Host: "console.test", Port: 9000}),
		"the console's cookie":       w.ServeConsole(w.root, cluster.ConsoleSpec{Host: "bank.test"}),
		"in use by the console":      w.deploy(w.root, "shop_web", hostPort(8443)),
		"is the console's":           w.deploy(w.root, "shop_web", label("shoal.http", "console.test/x")),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	w.want(w.StopConsole(w.root), "")
	w.want(w.deploy(w.root, "shop_web", hostPort(8443)), "")
}

func TestOperatorNarrowsABindAddressButCannotWidenIt(t *testing.T) {
	w := newTwoStacks(t)
	at := func(address string) string { return label("shoal.publish.address.5433", address) }

	w.want(w.deploy(w.anna, "shop_db", hostPort(5433), at("127.0.0.0/8")), "")
	w.want(w.deploy(w.anna, "shop_db", hostPort(5433), at("127.0.0.1")), "")
	for _, wider := range [][]string{{hostPort(5433), at("192.0.2.7")}, {hostPort(5434), at("127.0.0.1")}} {
		if err := w.deploy(w.anna, "shop_db", wider...); !strings.Contains(fmt.Sprint(err), "have an admin run") {
			t.Errorf("%s: got %v, want a refusal", wider, err)
		}
	}
	w.want(w.deploy(w.anna, "shop_db"), "")
}
