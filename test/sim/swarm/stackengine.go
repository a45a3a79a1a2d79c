package swarm

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/node"
)

// This file gives each host the application's registry and builder, and lets its daemon see what the programs do.

// The simulation adds these labels to a container.
const (
	labelCode   = "simulation.code"
	labelOneOff = "simulation.one-off"
)

// codesPerBuild separates the builds of one version of the code: the images 7 and 1000007 behave the same.
const codesPerBuild = 1_000_000

// buildTime is how long each build takes.
const buildTime = time.Second

// equipMachine is the [runOptions.Equip] of a history. It watches the engine's containers until ctx is done.
func (o *stackOracle) equipMachine(ctx context.Context, h *host, m *node.Machine) {
	e := m.Engine.(machineEngine).Engine
	if _, isWatched := o.watched.LoadOrStore(e, true); !isWatched {
		events := e.Events(ctx)
		go func() {
			for event := range events {
				o.followEvent(h, e, event)
			}
		}()
	}

	findProcess := func(pid int) *appProcess {
		return o.findProcess(func(p *appProcess) bool { return p.engine == e && p.pid == pid })
	}
	m.Engine, m.Builder = appEngine{m.Engine, o}, appBuilder{host: h, oracle: o}
	m.ListSockets = func(pid int) ([]netip.AddrPort, error) { return findProcess(pid).listSockets(), nil }
	m.Listens = func(pid int) (bool, error) { return len(findProcess(pid).listSockets()) > 0, nil }
	m.ListProcesses = func(pid int, _ string) []agent.Process { return findProcess(pid).listProcesses() }
	m.ListConnections = func(pid int) ([]sockets.Connection, error) { return findProcess(pid).listConnections(), nil }
	m.Memory = func() (free, total int64) { return o.sleep.measureMemory() }
	m.DialTask = h.edge.dialTask
	m.Accepts = func(context.Context, netip.AddrPort) bool { return false } // no port is open without a socket
}

// parseCode returns the version of the code, or of the database, that an image's tag or digest names, or 0.
func parseCode(image string) int { return parseBuild(image) % codesPerBuild }

func parseBuild(image string) int {
	if !strings.Contains(image, "app") && !strings.Contains(image, "database") {
		return 0
	}

	code, _ := strconv.Atoi(image[strings.LastIndex(image, ":")+1:])
	return code
}

// findCode returns the version of the program that a container would run.
func (o *stackOracle) findCode(s engine.Spec) int {
	images := []string{s.Config.Image}
	for _, m := range s.HostConfig.Mounts {
		images = append(images, m.Source)
	}

	for _, image := range images {
		if code, isOurs := o.codeByDigest.Load(image[strings.LastIndex(image, "@")+1:]); isOurs {
			return code.(int)
		}
	}

	fromVariable, _ := strconv.Atoi(findVariable(s.Config.Env, "VERSION")) // few applications have it
	return cmp.Or(parseCode(s.Config.Image), fromVariable)
}

func findVariable(env []string, name string) string {
	for _, entry := range env {
		if value, isIt := strings.CutPrefix(entry, name+"="); isIt {
			return value
		}
	}
	return ""
}

// appEngine gives a host's engine the application's registry, and its containers their scripts and connections.
type appEngine struct {
	node.Engine
	oracle *stackOracle
}

// Distribution gives the application's images the version of their code as a digest.
func (e appEngine) Distribution(
	ctx context.Context,
	ref string,
	auth *registry.AuthConfig,
) (*registry.DistributionInspect, error) {
	code := parseBuild(ref)
	if strings.HasSuffix(ref, "app:latest") {
		code = int(e.oracle.taggedCode.Load())
	}
	if code > 0 {
		ref = fmt.Sprintf("app@sha256:%064d", code)
	}
	return e.Engine.Distribution(ctx, ref, auth)
}

func (e appEngine) Resolve(ctx context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error) {
	found, err := e.Distribution(ctx, ref, auth)
	if err != nil {
		return "", err
	}
	return found.Descriptor.Digest, nil
}

func (e appEngine) Create(ctx context.Context, s engine.Spec) (string, []string, error) {
	s.Config = new(*s.Config)
	s.Config.Labels = maps.Clone(s.Config.Labels)
	s.Config.Labels[labelCode] = fmt.Sprint(e.oracle.findCode(s))
	if slices.Contains(slices.Concat(s.Config.Entrypoint, s.Config.Cmd), "sleep") {
		s.Config.Labels[labelOneOff] = "true"
	}

	c := e.oracle.parseContainer(s.Config.Labels)
	switch {
	case c.isScrub():
		s.Config.Entrypoint, s.Config.Cmd = nil, s.Config.Entrypoint[2:]
	case !c.isOneOff:
		s.Config.Cmd = []string{e.oracle.chooseScript(c)}
	}

	files := map[string]string{}
	for _, f := range s.Files {
		files[f.Target] = string(f.Data)
	}

	e.oracle.noteFiles(c, files)
	return e.Engine.Create(ctx, s)
}

func (e appEngine) Start(ctx context.Context, name string) error {
	if e.oracle.refusesStarts.Load() {
		return errors.New("the program is missing")
	}
	return e.Engine.Start(ctx, name)
}

// Contacts counts the connections of the container's program.
func (e appEngine) Contacts(ctx context.Context, name string) (engine.Contacts, error) {
	contacts, err := e.Engine.Contacts(ctx, name)
	if p := e.oracle.findProcess(func(p *appProcess) bool { return p.id == name }); p != nil {
		contacts.Accepted, contacts.Opened = p.accepted.Load(), p.opened.Load()
	}
	return contacts, err
}

// Measure lets containers be idle, since a fake container always uses a whole CPU.
func (e appEngine) Measure(ctx context.Context, name string) (usage.Counters, error) {
	counters, err := e.Engine.Measure(ctx, name)
	if !e.oracle.isBusy.Load() {
		counters[usage.CPUSeconds] = 0
	}
	if size := e.oracle.sleep.containerMemory.Load(); size > 0 {
		counters[usage.OwnMemoryBytes] = float64(size)
	}
	return counters, err
}

// ImportFiles notes the version of the code in an uploaded folder.
func (e appEngine) ImportFiles(ctx context.Context, r io.Reader, owner, _ string) (string, error) {
	archive, err := io.ReadAll(r)
	if err != nil {
		return "", err
	}

	id, err := e.oracle.world.importFiles(ctx, e.Engine, archive, owner)
	files := tar.NewReader(bytes.NewReader(archive))
	for header, readErr := files.Next(); err == nil && readErr == nil; header, readErr = files.Next() {
		if filepath.Base(header.Name) == filepath.Base(codeFile) {
			var code int
			_, err = fmt.Fscan(files, &code)
			e.oracle.codeByDigest.Store(id, code)
		}
	}
	return id, err
}

// appBuilder builds an image that has the version of the code in its context. It has no cache.
type appBuilder struct {
	engine.Builder // the simulation has no client that speaks to BuildKit
	host           *host
	oracle         *stackOracle
}

func (b appBuilder) Build(ctx context.Context, _ io.Reader, o engine.BuildOptions, _ io.Writer) (string, error) {
	files, err := o.Capped.Context.List()
	if err != nil {
		return "", err
	}

	i := slices.IndexFunc(files, func(f engine.BuildFile) bool { return f.Path == filepath.Base(codeFile) })
	if i < 0 {
		return "", &engine.BuildError{Message: "the context has no code"}
	}

	var content bytes.Buffer
	o.Capped.Context.Ask(i)
	if err := o.Capped.Context.Receive(i, &content); err != nil {
		return "", err
	}

	code, err := strconv.Atoi(content.String())
	if err != nil {
		return "", &engine.BuildError{Message: err.Error()}
	}

	time.Sleep(buildTime)
	id, err := b.host.images.addBuiltImage(ctx, &content, o.Capped.Owner)
	b.oracle.codeByDigest.Store(id, code)
	return id, err
}

func (appBuilder) BuildCache(context.Context) ([]build.CacheRecord, error) { return nil, nil }

func (appBuilder) PruneBuildCache(context.Context, engine.PruneBuildOptions) (*build.CachePruneReport, error) {
	return &build.CachePruneReport{}, nil
}
