package control_test

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

// The fields of Docker's specs by type, in three lists. [TestSettingsWithoutEffectAreNamed] has the combinations in
// which an applied one gets a warning, and the values that are refused.
var (
	appliedFields = map[string]string{
		"swarm.Annotations":       "Name Labels",
		"swarm.ServiceSpec":       "Annotations TaskTemplate Mode UpdateConfig RollbackConfig EndpointSpec",
		"swarm.ServiceMode":       "Replicated Global ReplicatedJob GlobalJob",
		"swarm.ReplicatedService": "Replicas",
		"swarm.ReplicatedJob":     "MaxConcurrent TotalCompletions",
		"swarm.UpdateConfig":      "Parallelism Delay FailureAction Monitor MaxFailureRatio Order",
		"swarm.EndpointSpec":      "Mode Ports",
		"swarm.PortConfig":        "Protocol TargetPort PublishedPort PublishMode",
		"swarm.TaskSpec": "ContainerSpec Resources RestartPolicy Placement Networks LogDriver ForceUpdate " +
			"Runtime",
		"swarm.ResourceRequirements":    "Limits Reservations SwapBytes MemorySwappiness",
		"swarm.Limit":                   "NanoCPUs MemoryBytes Pids",
		"swarm.Resources":               "NanoCPUs MemoryBytes GenericResources",
		"swarm.GenericResource":         "DiscreteResourceSpec",
		"swarm.DiscreteGenericResource": "Kind Value",
		"swarm.RestartPolicy":           "Condition Delay MaxAttempts Window",
		"swarm.Placement":               "Constraints Preferences MaxReplicas Platforms",
		"swarm.PlacementPreference":     "Spread",
		"swarm.SpreadOver":              "SpreadDescriptor",
		"swarm.Platform":                "Architecture OS",
		"swarm.NetworkAttachmentConfig": "Target Aliases DriverOpts",
		"swarm.Driver":                  "Name Options",

		"swarm.ContainerSpec": "Image Labels Command Args Hostname Env Dir User Groups Privileges Init StopSignal " +
			"TTY OpenStdin ReadOnly Mounts StopGracePeriod Healthcheck Hosts DNSConfig Secrets Configs Sysctls " +
			"CapabilityAdd CapabilityDrop Ulimits OomScoreAdj",
		"swarm.Privileges":                "Seccomp AppArmor NoNewPrivileges",
		"swarm.SeccompOpts":               "Mode Profile",
		"swarm.AppArmorOpts":              "Mode",
		"swarm.DNSConfig":                 "Nameservers Search Options",
		"swarm.SecretReference":           "File SecretID SecretName",
		"swarm.SecretReferenceFileTarget": "Name UID GID Mode",
		"swarm.ConfigReference":           "File ConfigID ConfigName",
		"swarm.ConfigReferenceFileTarget": "Name UID GID Mode",
		"v1.HealthcheckConfig":            "Test Interval Timeout StartPeriod StartInterval Retries",
		"units.Ulimit":                    "Name Hard Soft",
		"mount.Mount": "Type Source Target ReadOnly BindOptions VolumeOptions TmpfsOptions " +
			"ImageOptions",
		"mount.ImageOptions": "Subpath",
		"mount.BindOptions": "Propagation NonRecursive CreateMountpoint ReadOnlyNonRecursive " +
			"ReadOnlyForceRecursive",
		"mount.VolumeOptions": "NoCopy Labels Subpath DriverConfig",
		"mount.Driver":        "Name Options",
		"mount.TmpfsOptions":  "SizeBytes Mode Options",

		"network.CreateRequest": "Name Driver Scope EnableIPv6 IPAM Internal Attachable Ingress Options Labels",
		"network.IPAM":          "Config",
		"network.IPAMConfig":    "Subnet IPRange Gateway AuxAddress",

		"swarm.NodeSpec":            "Annotations Role Availability",
		"swarm.Spec":                "Annotations Orchestration Raft Dispatcher CAConfig TaskDefaults EncryptionConfig",
		"swarm.OrchestrationConfig": "TaskHistoryRetentionLimit",
		"swarm.RaftConfig":          "SnapshotInterval KeepOldSnapshots LogEntriesForSlowFollowers",
		"swarm.DispatcherConfig":    "HeartbeatPeriod",
		"swarm.CAConfig":            "NodeCertExpiry SigningCACert SigningCAKey ForceRotate",
		"swarm.TaskDefaults":        "LogDriver",
		"swarm.EncryptionConfig":    "AutoLockManagers",
	}

	// Any value but the default is refused or gets a warning.
	namedFields = map[string]string{
		"swarm.TaskSpec":        "PluginSpec NetworkAttachmentSpec",
		"swarm.GenericResource": "NamedResourceSpec",
		"swarm.ContainerSpec":   "Isolation",
		"swarm.Privileges":      "CredentialSpec SELinuxContext",
		"swarm.ConfigReference": "Runtime",
		"network.CreateRequest": "EnableIPv4 ConfigOnly ConfigFrom",
		"network.IPAM":          "Driver Options",
		"swarm.CAConfig":        "ExternalCAs",
	}

	// These have no effect in Docker on Linux either, or are replaced by the values in force.
	informativeFields = map[string]string{
		"swarm.PortConfig": "Name",
		"mount.Mount":      "Consistency ClusterOptions",
		"swarm.RaftConfig": "ElectionTick HeartbeatTick",
	}
)

// A new version of Docker's API may bring a field that Shoal would store and ignore.
func TestEveryFieldIsAppliedNamedOrInformative(t *testing.T) {
	var visit func(reflect.Type)
	visit = func(typ reflect.Type) {
		for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice || typ.Kind() == reflect.Map {
			typ = typ.Elem()
		}
		if typ.Kind() != reflect.Struct || typ.PkgPath() == "net/netip" {
			return
		}

		for f := range typ.Fields() {
			isIn := func(m map[string]string) bool { return slices.Contains(strings.Fields(m[typ.String()]), f.Name) }
			if isIn(appliedFields) {
				visit(f.Type)
			} else if !isIn(namedFields) && !isIn(informativeFields) {
				t.Errorf("%s.%s is on no list: apply it, refuse it or warn of it", typ, f.Name)
			}
		}
	}

	for _, spec := range []any{swarm.ServiceSpec{}, network.CreateRequest{}, swarm.NodeSpec{}, swarm.Spec{}} {
		visit(reflect.TypeOf(spec))
	}
}

func TestSettingsWithoutEffectAreNamed(t *testing.T) {
	task := func(fields string) string { return `{"TaskTemplate": {` + fields + `}}` }
	container := func(fields string) string { return task(`"ContainerSpec": {` + fields + `}`) }
	label := func(key, value string) string { return `{"Labels": {"shoal.` + key + `": "` + value + `"}}` }
	const spread = `"Placement": {"Preferences": [{"Spread": `

	for _, tt := range []struct {
		changes []string
		want    string // in a warning or the error
	}{
		{[]string{task(spread + `{"SpreadDescriptor": "node.labels.zone"}}]}`)}, ""},
		{[]string{task(spread + `{"SpreadDescriptor": "zone"}}]}`)}, "spread=zone has no effect on service web"},
		{[]string{task(spread + `null}]}`)}, "write spread=node.labels.NAME"},
		{[]string{container(`"Healthcheck": {"Test": ["CMD", "curl"]}`)}, ""},
		{[]string{container(`"Healthcheck": {"Test": ["curl", "-f"]}`)}, "the health check has no effect"},
		{[]string{task(`"Resources": {"MemorySwappiness": -1}`)}, ""},
		{[]string{task(`"Resources": {"MemorySwappiness": 0}`)}, "with cgroup v2"},
		{[]string{task(`"Networks": [{"Target": "bridge", "Aliases": ["a"]}]`)}, "use an overlay network"},
		{[]string{task(`"Networks": [{"Target": "back", "DriverOpts": {"ifname": "a"}}]`)}, `option "ifname" has no`},
		{[]string{label("sticky", "true")}, ""},
		{[]string{label("sticky", "true"), label("http", "a.test=80")}, "through the edge, label shoal.sticky has no"},
		{[]string{label("sticky", "true"), `{"EndpointSpec": {"Mode": "dnsrr"}}`}, "clients choose the task"},
		{[]string{label("publish.address", "10.0.0.0/8")}, "it publishes no port"},
		{[]string{label("publish.masquerade", "true")}, "it publishes no port"},
		{[]string{label("balancer", "true")}, "it publishes no port"},
		{[]string{label("balancer", "false")}, ""},
		{[]string{label("schedule.timezone", "UTC")}, "shoal.schedule"},
		{[]string{label("schedule.suspend", "true")}, "shoal.schedule"},
		{[]string{label("autoscale.cpu", "50")}, "shoal.autoscale"},
		{[]string{label("autoscale.down-window", "1m")}, "shoal.autoscale"},

		{[]string{task(`"PluginSpec": {}`)}, "not implemented"},
		{[]string{task(`"NetworkAttachmentSpec": {}`)}, "not implemented"},
		{[]string{task(`"Resources": {"Reservations": {"GenericResources": [{"NamedResourceSpec": {}}]}}`)}, "invalid"},
		{[]string{container(`"Isolation": "hyperv"`)}, "invalid isolation"},
		{[]string{container(`"Privileges": {"CredentialSpec": {"File": "a"}}`)}, "not implemented"},
		{[]string{container(`"Privileges": {"SELinuxContext": {"User": "a"}}`)}, "not implemented"},
		{[]string{container(`"Mounts": [{"Type": "volume", "Target": "/a", "ImageOptions": {}}]`)}, "ImageOptions"},
	} {
		c, _ := newEdgeControl(t)
		if _, err := c.CreateNetwork(t.Context(), network.CreateRequest{Name: "back"}); err != nil {
			t.Fatal(err)
		}

		web := spec("web", 1)
		for _, change := range tt.changes {
			if err := json.Unmarshal([]byte(change), &web); err != nil {
				t.Fatalf("%s: %v", change, err)
			}
		}

		var got string
		if created, err := c.CreateService(t.Context(), web, control.UpdateOptions{}); err != nil {
			got = err.Error()
		} else {
			got = strings.Join(created.Warnings, "\n")
		}
		if !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", tt.changes, got, tt.want)
		}
	}
}

func TestStoredSettingsWithoutEffectAreFound(t *testing.T) {
	sw, node, secret, config := &cluster.Swarm{}, &cluster.Node{}, &cluster.Secret{}, &cluster.Config{}
	sw.ID, sw.Spec.Labels = "swarm", map[string]string{"shoal.allow-privileged": "yes", "shoal.data": "any"}
	node.ID, node.Spec.Labels = "n1", map[string]string{"shoal.alert": "no", "shoal.instance": "i-1"}
	node.Description.Hostname = "n1"
	node.Description.Engine.Labels = map[string]string{"shoal.alert": "off", "shoal.instance": "i-1"}
	secret.ID, secret.Spec.Name, secret.Spec.Labels = "s", "key", map[string]string{"shoal.share": "true"}
	config.ID, config.Spec.Labels = "c", map[string]string{"shoal.shared": ""}
	back := &cluster.Network{}
	back.ID, back.Spec.Name, back.DriverState.Options = "b", "back", map[string]string{"encrypt": "", "encrypted": ""}

	s := store.New()
	store.NewLocal(s)
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		for _, record := range []cluster.Object{sw, node, secret, config, back} {
			tx.Write(store.Create(record))
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	want := []string{
		`label "shoal.alert" has no effect on node n1: it takes on or off`,
		`label "shoal.alert" has no effect on the engine of n1: put it on a node`,
		`label "shoal.allow-privileged" has no effect on the swarm: it takes true or false`,
		`label "shoal.instance" has no effect on node n1: put it on a node's engine`,
		`label "shoal.share" has no effect on secret key: the nearest known label is shoal.shared`,
		`option "encrypt" has no effect on network back: the nearest known option is encrypted`,
	}
	if got := control.SettingsWithoutEffect(s.Snapshot()); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestMountWithoutTypeIsABind(t *testing.T) {
	c, _ := controltest.New(t, nil)
	web := spec("web", 1)
	web.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Source: "/srv", Target: "/data"}}
	if _, err := c.CreateService(t.Context(), web, control.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}

	stored, err := c.Service(t.Context(), "web", false)
	if err != nil || stored.Spec.TaskTemplate.ContainerSpec.Mounts[0].Type != mount.TypeBind {
		t.Errorf("got %+v, %v; want a bind mount", stored, err)
	}
}
