package enginetest

import (
	"context"
	"net/netip"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
)

// testJoin covers containers that join another container's namespaces.
func testJoin(s *suite) {
	donor := s.create(engine.Spec{
		Name:       "donor",
		HostConfig: &container.HostConfig{IpcMode: container.IPCModeShareable},
	}, "sleep")
	private := s.create(engine.Spec{Name: "private"}, "sleep")
	guest := func(h container.HostConfig) string { return s.create(engine.Spec{HostConfig: &h}, "sleep") }
	net := guest(container.HostConfig{NetworkMode: "container:donor"})
	pid := guest(container.HostConfig{PidMode: "container:donor"})
	ipc := guest(container.HostConfig{IpcMode: "container:donor"})
	closed := guest(container.HostConfig{IpcMode: "container:private"})

	h := s.inspect(net).HostConfig
	s.equal("the mode names the ID", string(h.NetworkMode), "container:"+donor)
	s.wantErr(s.Engine.Start(s.ctx, net),
		errdefs.IsConflict, "cannot join network namespace of a non running container: container donor is created")
	s.wantErr(s.Engine.Start(s.ctx, pid),
		errdefs.IsConflict, "failed to join PID namespace: container "+donor+" is not running")
	s.wantErr(s.Engine.Start(s.ctx, ipc),
		errdefs.IsConflict, "failed to join IPC namespace: container "+donor+" is not running")

	s.start(donor)
	s.start(private)
	if err := s.Engine.Rename(s.ctx, donor, "renamed"); err != nil {
		s.Fatal(err)
	}

	for _, id := range []string{net, pid, ipc} {
		s.start(id)
	}

	s.equal("networks of its own", len(s.inspect(net).NetworkSettings.Networks), 0)
	s.wantErr(s.Engine.Start(s.ctx, closed),
		errdefs.IsInvalidArgument, "non-shareable IPC (hint: use IpcMode:shareable for the donor container)")

	for _, h := range []container.HostConfig{{PidMode: "container:nobody"}, {IpcMode: "container:nobody"}} {
		h.NetworkMode = "none"
		_, _, err := s.Engine.Create(s.ctx, engine.Spec{Config: &container.Config{Image: s.Image}, HostConfig: &h})
		s.wantErr(err, errdefs.IsInvalidArgument, "No such container: nobody")
	}

	orphan := guest(container.HostConfig{NetworkMode: "container:nobody"})
	s.wantErr(s.Engine.Start(s.ctx, orphan),
		errdefs.IsInternal, "joining network namespace of container: No such container: nobody")
}

// testLinks covers legacy links on the default bridge network.
func testLinks(s *suite) {
	db := s.create(engine.Spec{Name: "links-db", HostConfig: &container.HostConfig{NetworkMode: "bridge"}}, "sleep")
	linked := func(h container.HostConfig) (string, error) {
		id, _, err := s.Engine.Create(s.ctx, engine.Spec{
			Name:       "links-app",
			Config:     &container.Config{Image: s.Image, Cmd: []string{"sleep"}},
			HostConfig: &h,
		})
		return id, err
	}

	_, err := linked(container.HostConfig{Links: []string{"nobody:db"}})
	s.wantErr(err, errdefs.IsInvalidArgument, "could not get container for nobody: No such container: nobody")
	_, err = linked(container.HostConfig{Links: []string{"links-db:a:b"}})
	s.wantErr(err, errdefs.IsInvalidArgument, "bad format for links: links-db:a:b")
	app, err := linked(container.HostConfig{Links: []string{"links-db:store", "links-db"}})
	if err != nil {
		s.Fatal(err)
	}

	s.Cleanup(func() { _ = s.Engine.Remove(context.Background(), app, true) })
	s.wantErr(s.Engine.Start(s.ctx, app),
		errdefs.IsConflict, "Cannot link to a non running container: /links-db AS /links-app/")
	s.start(db)
	if err := s.Engine.Rename(s.ctx, db, "links-new"); err != nil {
		s.Fatal(err)
	}

	s.start(app)
	s.equal("shown", s.inspect(app).HostConfig.Links,
		[]string{"/links-new:/links-app/links-db", "/links-new:/links-app/store"})
	if err := s.Engine.Unlink(s.ctx, "links-app/store"); err != nil {
		s.Fatal(err)
	}

	s.equal("without one", s.inspect(app).HostConfig.Links, []string{"/links-new:/links-app/links-db"})
	for link, message := range map[string]string{
		"links-app/store": "No such container: links-app/store",
		"nobody/store":    "No such container: nobody/store",
		"nobody":          "No such container: nobody",
	} {
		s.wantErr(s.Engine.Unlink(s.ctx, link), errdefs.IsNotFound, message)
	}

	s.wantErr(s.Engine.Unlink(s.ctx, "links-app"),
		errdefs.IsInternal, "Conflict, cannot remove the default link name of the container")
}

// testBadOptions covers options that are invalid on any host.
func testBadOptions(s *suite) {
	port := network.MustParsePort("80/tcp")
	joined := container.HostConfig{NetworkMode: "container:x"}
	for name, test := range map[string]struct {
		config  container.Config
		host    container.HostConfig
		message string
	}{
		"no container": {
			host:    container.HostConfig{NetworkMode: "container:"},
			message: "invalid network mode: invalid container format container:<name|id>",
		},
		"joined hostname": {
			config:  container.Config{Hostname: "h"},
			host:    joined,
			message: "conflicting options: hostname and the network mode",
		},
		"joined links": {
			host: container.HostConfig{
				NetworkMode: "container:x",
				Links:       []string{"a"},
			},
			message: "conflicting options: container type network can't be used with links",
		},
		"joined dns": {
			host: container.HostConfig{
				NetworkMode: "container:x",
				DNS:         []netip.Addr{netip.IPv6Loopback()},
			},
			message: "conflicting options: dns and the network mode",
		},
		"joined hosts": {
			host: container.HostConfig{
				NetworkMode: "container:x",
				ExtraHosts:  []string{"a:1.2.3.4"},
			},
			message: "conflicting options: custom host-to-IP mapping and the network mode",
		},
		"joined publishing": {
			host: container.HostConfig{
				NetworkMode:     "container:x",
				PublishAllPorts: true,
			},
			message: "conflicting options: port publishing and the container type network mode",
		},
		"joined exposing": {
			config:  container.Config{ExposedPorts: network.PortSet{port: {}}},
			host:    joined,
			message: "conflicting options: port exposing and the container type network mode",
		},
		"host name": {
			config:  container.Config{Hostname: "h"},
			host:    container.HostConfig{UTSMode: "host"},
			message: "conflicting options: hostname and the UTS mode",
		},
		"long name": {
			config:  container.Config{Hostname: strings.Repeat("h", 65)},
			message: "is too long (maximum 64 bytes)",
		},
		"ipc": {host: container.HostConfig{IpcMode: "some"}, message: "invalid IPC mode: some"},
		"pid": {host: container.HostConfig{PidMode: "some"}, message: "invalid PID mode: some"},
		"uts": {host: container.HostConfig{UTSMode: "container:x"}, message: "invalid UTS mode: container:x"},
		"cgroupns": {
			host:    container.HostConfig{CgroupnsMode: "some"},
			message: "invalid cgroup namespace mode: some",
		},
		"userns": {host: container.HostConfig{UsernsMode: "some"}, message: "invalid user namespace mode: some"},
		"isolation": {
			host:    container.HostConfig{Isolation: "hyperv"},
			message: "invalid isolation (hyperv): linux only supports 'default'",
		},
		"storage": {
			host:    container.HostConfig{StorageOpt: map[string]string{"size": "1G"}},
			message: "--storage-opt is supported only for overlay over xfs with 'pquota' mount option",
		},
		"shares": {
			host:    container.HostConfig{Resources: container.Resources{CPUShares: -1}},
			message: "invalid CPU shares (-1): value must be a positive integer",
		},
		"score": {
			host:    container.HostConfig{OomScoreAdj: 1001},
			message: "Invalid value 1001, range for oom score adj is [-1000, 1000]",
		},
		"shm": {host: container.HostConfig{ShmSize: -1}, message: "SHM size can not be less than 0"},
		"bandwidth": {
			host:    container.HostConfig{Resources: container.Resources{IOMaximumBandwidth: 1}},
			message: "QoS maximum bandwidth configuration is not supported on linux",
		},
		"annotation": {
			host:    container.HostConfig{Annotations: map[string]string{"": "x"}},
			message: "the empty string is not permitted as an annotation key",
		},
		"host without colon": {
			host:    container.HostConfig{ExtraHosts: []string{"a"}},
			message: `bad format for add-host: "a"`,
		},
		"host without ip": {
			host:    container.HostConfig{ExtraHosts: []string{"a:b"}},
			message: `invalid IP address in add-host: "b"`,
		},
	} {
		test.config.Image = s.Image
		if test.host.NetworkMode == "" {
			test.host.NetworkMode = "none"
		}

		_, _, err := s.Engine.Create(s.ctx, engine.Spec{Config: &test.config, HostConfig: &test.host})
		if err == nil || !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), test.message) {
			s.Errorf("%s: %v; want %q", name, err, test.message)
		}
	}
}
