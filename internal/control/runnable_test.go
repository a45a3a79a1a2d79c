package control_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func TestSettingsThatWorkOnNoNode(t *testing.T) {
	type S = swarm.ServiceSpec
	mounts := func(m ...mount.Mount) func(*S) { return func(s *S) { s.TaskTemplate.ContainerSpec.Mounts = m } }
	volume := func(name string, o *mount.VolumeOptions) func(*S) {
		return mounts(mount.Mount{
			Type:          "volume",
			Source:        name,
			Target:        "/v",
			VolumeOptions: o,
		})
	}
	driver := func(name, option string) *mount.VolumeOptions {
		return &mount.VolumeOptions{DriverConfig: &mount.Driver{Name: name, Options: map[string]string{option: "x"}}}
	}
	onHost := func(mode swarm.PortConfigPublishMode, published uint32) func(*S) {
		return func(s *S) {
			s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "host"}}
			s.EndpointSpec = &swarm.EndpointSpec{
				Ports: []swarm.PortConfig{{PublishMode: mode, PublishedPort: published, TargetPort: 80}},
			}
		}
	}
	logOption := func(driver, key, value string) func(*S) {
		d := &swarm.Driver{Name: driver, Options: map[string]string{key: value}}
		return func(s *S) { s.TaskTemplate.LogDriver = d }
	}
	sysctl := func(name string) func(*S) {
		return func(s *S) { s.TaskTemplate.ContainerSpec.Sysctls = map[string]string{name: "1"} }
	}

	for _, tc := range []struct {
		change func(*S)
		want   string // "" if accepted
	}{
		{logOption("json-file", "max-size", "big"), "invalid value for max-size"},
		{logOption("local", "max_size", "1m"), "unknown log opt 'max_size'"},
		{logOption("", "max-size", "-1"), "invalid value for max-size"},
		{logOption("", "max-file", "0"), "max-file cannot be less than 1"},
		{logOption("syslog", "max-size", "1m"), "unknown log opt 'max-size' for syslog"},
		{logOption("json-file", "compress", "true"), ""}, // the nodes' defaults may have the rotation
		{logOption("syslog", "syslog-tls-key", "/only/on/a/worker"), ""},
		{logOption("", "gelf-address", "udp://logs:12201"), ""},
		{sysctl("vm.max_map_count"), `sysctl "vm.max_map_count" cannot be set`},
		{sysctl("net/core/somaxconn"), ""},
		{func(s *S) {
			s.TaskTemplate.Placement = &swarm.Placement{Platforms: make([]swarm.Platform, 1001)}
		}, "1001 platforms are too many"},
		{func(s *S) {
			s.TaskTemplate.ContainerSpec.Groups = slices.Repeat([]string{"1"}, 10_001)
		}, "10001 groups are too many"},
		{volume("v", nil), "volume name is too short"},
		{volume("./data", nil), "includes invalid characters"},
		{volume(strings.Repeat("v", 300), nil), "volume name is too long"},
		{volume("data", &mount.VolumeOptions{Subpath: "../x"}), "subpath must be a relative path"},
		{volume("data", driver("local", "type")), `missing required option: "device"`},
		{volume("a/b", driver("glusterfs", "any")), `the volume driver "glusterfs" is a plugin`},
		{volume("data-{{.Task.Slot}}", nil), ""},
		{volume("a/{{.Task.Slot}}", nil), "includes invalid characters"},
		{func(s *S) {
			s.TaskTemplate.ContainerSpec.CapabilityAdd = []string{"all", "nope"}
		}, `unknown capability: "CAP_NOPE"`},
		{volume("", nil), ""},
		{mounts(mount.Mount{Type: "bind", Source: "/only/on/a/worker", Target: "/v"}), ""},
		{mounts(mount.Mount{Type: "tmpfs", Target: "/v", BindOptions: &mount.BindOptions{}}),
			"BindOptions must not be specified"},
		{mounts(mount.Mount{Type: "tmpfs", Target: "/v", TmpfsOptions: &mount.TmpfsOptions{SizeBytes: -1}}),
			"invalid tmpfs size -1"},
		{mounts(mount.Mount{Type: "tmpfs", Target: "/v"}, mount.Mount{Type: "tmpfs", Target: "/v/"}),
			"duplicate mount point: /v"},
		{onHost("ingress", 8079), "port 80 cannot be published from the host network"},
		{onHost("host", 8079), "port 80 cannot be published from the host network"},
		{onHost("host", 80), ""},
		{func(s *S) { s.TaskTemplate.ContainerSpec.Dir = "srv" }, "needs to be an absolute path"},
		{func(s *S) { s.TaskTemplate.ContainerSpec.Env = []string{"A=\x00"} }, "variable A contains a NUL byte"},
		{func(s *S) { s.TaskTemplate.ContainerSpec.StopSignal = "NOPE" }, "NOPE"},
		{func(s *S) { s.TaskTemplate.ContainerSpec.Hostname = strings.Repeat("h", 65) }, "is too long"},
		{func(s *S) { s.TaskTemplate.ContainerSpec.OomScoreAdj = 1001 }, "range for oom score adj"},
		{func(s *S) {
			s.TaskTemplate.Placement = &swarm.Placement{Preferences: make([]swarm.PlacementPreference, 65)}
		}, "the maximum is 64"},
	} {
		c, s := controltest.New(t, fakeRegistry{})
		changed := func(name string, replicas uint64) S {
			sp := spec(name, replicas)
			tc.change(&sp)
			return sp
		}
		if tc.want == "" {
			mustCreate(t, c, changed("web", 1))
			continue
		}

		_, err := c.CreateService(t.Context(), changed("web", 1), control.UpdateOptions{})
		wantInvalid(t, err, tc.want)

		mustCreate(t, c, spec("web", 1))
		wantInvalid(t, replaceSpec(t, c, changed("web", 1), control.UpdateOptions{}), tc.want)

		storeUnchecked(t, s, changed("stored", 1))
		if err := replaceSpec(t, c, changed("stored", 0), control.UpdateOptions{}); err != nil {
			t.Errorf("scaling a service that has the setting already: %v", err)
		}
	}
}

func TestUnsupportedDefaultLogDriver(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	sp := swarm.Spec{TaskDefaults: swarm.TaskDefaults{LogDriver: &swarm.Driver{Name: "awslogs"}}}
	updateErr := c.UpdateSwarm(t.Context(), s.Snapshot().Swarm().Version.Index, sp, control.RotateFlags{})

	const want = "(TaskDefaults.LogDriver) are not implemented"
	for _, err := range []error{control.CheckInitialSwarmSpec(sp), updateErr} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	sp.TaskDefaults.LogDriver = &swarm.Driver{Name: "local", Options: map[string]string{"max-size": "big"}}
	wantInvalid(t, control.CheckInitialSwarmSpec(sp), "invalid value for max-size")
}

// Provisioning tools send their own ticks, which must not keep them from creating a swarm.
func TestRaftTicksAreAccepted(t *testing.T) {
	sp := swarm.Spec{Raft: swarm.RaftConfig{ElectionTick: 3, HeartbeatTick: 2}}
	if err := control.CheckInitialSwarmSpec(sp); err != nil {
		t.Error(err)
	}
}

func TestRollbackToSettingsThatAreNowRefused(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	stored := spec("web", 1)
	stored.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "host"}}
	stored.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{PublishMode: "host", TargetPort: 80}}}
	storeUnchecked(t, s, stored)

	for _, opts := range []control.UpdateOptions{{}, {Rollback: "previous"}} {
		if err := replaceSpec(t, c, spec("web", 1), opts); err != nil {
			t.Fatal(err)
		}
	}
}

func TestChangedVolumeOptionsAreNamed(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	withDevice := func(device string) swarm.ServiceSpec {
		m := mount.Mount{Type: "volume", Source: "data", Target: "/v"}
		m.VolumeOptions = &mount.VolumeOptions{
			DriverConfig: &mount.Driver{Options: map[string]string{"type": "ext4", "device": device}},
		}
		sp := spec("web", 1)
		sp.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m}
		return sp
	}
	mustCreate(t, c, withDevice("/dev/a"))

	for want, device := range []string{"/dev/a", "/dev/b"} {
		old, _ := s.Snapshot().ServiceByName("web")
		resp, err := c.UpdateService(t.Context(), "web", old.Version.Index, withDevice(device), control.UpdateOptions{})
		if err != nil || len(resp.Warnings) != want {
			t.Errorf("%s: %+v, %v", device, resp, err)
		}
	}
}
