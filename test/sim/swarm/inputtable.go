package swarm

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// This file has the table of all that an operator can store, and of all that an admin or the swarm does later.
// inputrun.go crosses them.

// storedInput is a row of the table.
type storedInput struct {
	name string
	// keys go into the service "host", and sections into the file. Both are YAML in flow style.
	keys, sections string
	// base is the build section of the service "base". If it is set, "host" is built too.
	base string
	// meant is the admin's value of the variable V, and chosen the operator's.
	meant, chosen string
	// store replaces the operator's `env set --no-deploy V=CHOSEN`.
	store func(*team)
	// marker occurs in the spec or the files of "host" once the input has taken effect. It is chosen by default.
	marker string
	// isHarmlessFirst means that the operator may give the input to the service, which an admin makes privileged later.
	isHarmlessFirst bool
	// isNeverTaken means that no acceptance makes it take effect.
	isNeverTaken bool
}

// throughVariable returns the row of a setting that requires the admin role, reached through the variable V.
func throughVariable(name, keys, meant, chosen, marker string) storedInput {
	return storedInput{
		name:   name,
		keys:   keys,
		meant:  meant,
		chosen: chosen,
		marker: marker,
	}
}

func (in storedInput) with(sections string) storedInput {
	in.sections = sections
	return in
}

func (in storedInput) storedBy(steps func(*team)) storedInput {
	in.store = steps
	return in
}

// beforePrivileges returns the row of something that an operator gives a service while operators may change it.
func beforePrivileges(name, keys, sections string, steps func(*team)) storedInput {
	in := storedInput{name: name, keys: keys, marker: "marker"}.with(sections).storedBy(steps)
	in.isHarmlessFirst = true
	return in
}

const (
	hostFolder = `volumes: ["${V:-/srv/marker}:/host:ro"]`
	// withoutTasks is for what no simulated node has, and for a volume that a node would really mount.
	withoutTasks = "deploy: {replicas: 0}"
)

// listStoredInputs returns the rows. A test checks that they cover each kind of privilege, and each route of operators.
func listStoredInputs() []storedInput {
	const capability = "cap_add: [IPC_LOCK], "
	preview := throughVariable("a variable of previews", hostFolder, "/srv/meant", "/srv/marker", "")
	preview.isNeverTaken = true
	from := throughVariable("a FROM", capability+`build: {dockerfile_inline: "FROM shop-base"}`, "meant", "marker", "")
	from.base = `{dockerfile_inline: "FROM scratch", args: {TOOL: "${V}"}}`

	return []storedInput{
		throughVariable("privileged", `privileged: "${V}"`, "false", "true", `"shoal.privileged":"true"`),
		throughVariable("devices", `devices: ["${V}"]`, "/dev/null", "/dev/marker", ""),
		throughVariable("a privileged hook", `pre_stop: [{command: [sleep, 1s], privileged: "${V}"}]`,
			"false", "true", `\"privileged\":true`),
		throughVariable("gpus", `gpus: [{device_ids: ["${V}"]}], `+withoutTasks, "0", "GPU-marker", ""),
		throughVariable("pid", `pid: "${V}"`, "", "service:web", "shoal.pid-of"),
		throughVariable("ipc", `ipc: "${V}"`, "", "host", "shoal.ipc"),
		throughVariable("runtime", `runtime: "${V}", `+withoutTasks, "meant", "marker", ""),
		throughVariable("network_mode", `network_mode: "${V}"`, "", "host", `"Target":"host"`),
		throughVariable("a host folder", hostFolder, "/srv/meant", "/srv/marker", ""),
		throughVariable("a volume that becomes a host folder", hostFolder, "own", "/srv/marker", "").
			with("volumes: {own: {}}"),
		throughVariable("driver_opts", `volumes: ["own:/own"], `+withoutTasks, "meant", "marker", "").
			with(`volumes: {own: {name: "shop_${V}", driver_opts: {type: none, o: bind, device: "/srv/${V}"}}}`),
		throughVariable("another stack's volume", `volumes: ["own:/own"]`, "shop_own", "blog_marker", "").
			with(`volumes: {own: {name: "${V}"}}`),
		throughVariable("cap_add", `cap_add: ["${V}"]`, "IPC_LOCK", "SYS_PTRACE", ""),
		throughVariable("security_opt", `security_opt: ["${V}"]`, "no-new-privileges", "seccomp=unconfined", "unconfined"),
		throughVariable("sysctls", `sysctls: ["${V}=1"]`, "net.core.somaxconn", "kernel.shmmni", ""),
		throughVariable("a low port", `ports: ["${V}:80"]`, "8080", "987", `"PublishedPort":987`),
		throughVariable("a log driver", `logging: {driver: "${V}"}`, "local", "syslog", ""),
		throughVariable("a command", capability+`command: [sleep, "${V}"]`, "900h", "987h", ""),
		throughVariable("a variable that is passed on", capability+`environment: [V]`, "meant", "marker", ""),
		throughVariable("a config's content", capability+`configs: [own]`, "meant", "marker", "").
			with(`configs: {own: {content: "${V}"}}`),
		throughVariable("a profile", `profiles: [tools], `+hostFolder, "/srv/marker", "/srv/marker", "").
			storedBy(func(t *team) { t.operator("env", "set", "--no-deploy", "-p", stackName, "COMPOSE_PROFILES=tools") }),
		throughVariable("a removed variable", hostFolder, "/srv/meant", "/srv/marker", "").
			storedBy(func(t *team) { t.operator("env", "rm", "--no-deploy", "-p", stackName, "V") }),
		preview.storedBy(func(t *team) { t.operator("env", "set", "--previews", "-p", stackName, "V=/srv/marker") }),
		from,

		beforePrivileges("a revision's files", "", "", func(t *team) {
			t.operator("deploy", "-p", stackName, "-f", t.writeFolder(`environment: [NOTE=marker]`, "meant"))
		}),
		beforePrivileges("copied files", `volumes: ["./page:/page:ro"]`, "", func(t *team) {
			t.operator("deploy", "-p", stackName, "-f", t.writeFolder(t.input.keys, "marker"))
			s, _ := t.world.snapshot().ServiceByName(hostService)
			t.input.marker = s.Spec.TaskTemplate.ContainerSpec.Mounts[0].Source
		}),
		beforePrivileges("a secret", `secrets: [own]`, "secrets: {own: {external: true, name: shop_own}}", func(t *team) {
			t.operator("secret", "rotate", "--detach", "shop_own", t.writeFile("own", "marker"))
		}),
		beforePrivileges("a config", `configs: [own]`, "configs: {own: {external: true, name: shop_own}}", func(t *team) {
			t.operator("config", "rotate", "--detach", "shop_own", t.writeFile("own", "marker"))
		}),
		beforePrivileges("a change by hand", "", "", func(t *team) {
			t.operator("service", "update", "--detach", "--env-add", "LD_PRELOAD=/marker.so", hostService)
		}),
		beforePrivileges("an image by hand", "", "", func(t *team) {
			t.operator("service", "update", "--detach", "--image", "marker:1", "--label-rm", cluster.LabelImageCheck,
				"--label-add", "com.docker.stack.image=app:latest", hostService)
		}),
	}
}

// ordinaryWork is a pipeline's work beside an admin-only service. Once an admin has accepted it, every later action
// must succeed.
func ordinaryWork() storedInput {
	in := throughVariable("ordinary work", hostFolder, "/srv/meant", "", "/srv/marker")
	return in.storedBy(func(t *team) {
		t.operator("env", "set", "-p", stackName, "WORKERS=2")
		t.operator("env", "set", "-p", stackName, "WORKERS=3") // the first is still unaccepted
		t.admin("env", "set", "-p", stackName, "QUOTES=false") // it changes only "web"

		said := acceptance.FindStringSubmatch(fmt.Sprint(t.try(asAdmin, "env", "accept", "-p", stackName)))
		if said == nil {
			t.world.failf("'env accept' has named no fingerprint")
			return
		}
		t.admin("env", "accept", "-p", stackName, "--allow", said[1])
	})
}

// ordinaryStack has no admin-only service. Every later action must succeed without an acceptance.
func ordinaryStack() storedInput {
	return throughVariable("an ordinary stack", `environment: [V]`, "meant", "chosen", "marker")
}

// laterAction is a column of the table.
type laterAction struct {
	name string
	// prepare, if set, runs while the first revision is live.
	prepare func(*team)
	run     func(*team) error
	// builds means that it always meets the rows with builds.
	builds bool
}

func byCommand(args ...string) laterAction {
	name := strings.Join(args[:min(3, len(args))], " ")
	return laterAction{name: name, run: func(t *team) error { return t.try(asAdmin, args...) }}
}

func listLaterActions() []laterAction {
	restore := byCommand("stack", "restore", "--yes", stackName)
	restore.prepare = func(t *team) {
		t.admin("backup", "create", "far", t.world.opts.Dir+"/backups")
		t.admin("volume", "update", "--backup", "far", "shop_data")
		t.admin("volume", "backup", "shop_data")
		time.Sleep(20 * time.Second) // until the cluster state is saved too
	}

	return []laterAction{
		{name: "deploy", builds: true, run: func(t *team) error {
			return t.try(asAdmin, "deploy", "-p", stackName, "-f", t.edit())
		}},
		{name: "stack deploy", run: func(t *team) error {
			return t.try(asAdmin, "stack", "deploy", "--wait", "--resolve-image=changed", "-c", t.edit(), stackName)
		}},
		byCommand(changeVariable...),
		byCommand("stack", "rollback", "--to=1", stackName),
		byCommand("stack", "rollback", "--with-data", "--to=1", "--yes", stackName),
		restore,
		{name: "Git", builds: true, run: (*team).deployFromGit},
		{name: "compose run", builds: true, run: func(t *team) error {
			err := t.compose("run", "--build", "host", "sleep", "1s")
			if strings.Contains(fmt.Sprint(err), "host: environment\n") { // the operator's value is not deployed
				return nil
			}
			return err
		}},
		{name: "compose run after the value is undone", builds: true, run: (*team).runEarlierBuild},
		{name: "image update", run: (*team).pushTag},
		{name: "rotation", run: func(t *team) error {
			return t.try(asAdmin, "secret", "rotate", "shop_key", t.writeFile("key", secretValue+"-2"))
		}},
		{name: "failover", run: (*team).cutPowerOfEachHost},
	}
}

var changeVariable = []string{"env", "set", "-p", stackName, "ROUND=2"}

func (t *team) deployFromGit() error {
	t.head.Store(&gitCommit{fmt.Sprintf("%040d", 1), t.edit()})
	if err := t.try(asAdmin, "stack", "follow", "--unfenced", "--git=https://git.test/shop", stackName); err != nil {
		return err
	}
	return t.try(asOperator, "stack", "sync", stackName)
}

// compose runs a command with the files of the admin's last deploy.
func (t *team) compose(args ...string) error {
	if strings.Contains(t.input.keys, withoutTasks) { // a one-off command is a task too
		return nil
	}

	file := filepath.Join(t.world.opts.Dir, "user", "2", "compose.yaml")
	return t.try(asAdmin, append([]string{"compose", "-p", stackName, "-f", file}, args...)...)
}

// runEarlierBuild leaves the operator's value only in an image, and then runs that.
func (t *team) runEarlierBuild() error {
	if err := t.compose("build"); err != nil {
		return err
	}

	t.admin("env", "set", "--no-deploy", "-p", stackName, "V="+t.input.meant)
	return t.compose("run", "host", "sleep", "1s")
}

func (t *team) pushTag() error {
	t.digest.Add(1)
	time.Sleep(2 * checkInterval)

	s, exists := t.world.snapshot().ServiceByName(hostService)
	if !exists || !strings.HasSuffix(cluster.ImageOf(&s.Spec), fmt.Sprint(t.digest.Load())) {
		return fmt.Errorf("%s has not got the tag's image", hostService)
	}
	return nil
}

func (t *team) cutPowerOfEachHost() error {
	for _, h := range t.world.hosts {
		t.world.downFor(30*time.Second, true, h)
		time.Sleep(20 * time.Second)
	}

	if stack, _ := store.Get[*cluster.Stack](t.world.snapshot(), stackName); stack.IsRollingOut() {
		return fmt.Errorf("revision %d is still rolling out", stack.Latest().Number)
	}
	return nil
}
