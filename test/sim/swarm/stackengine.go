package swarm

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/node"
)

// version tells apart what the application's containers run. It is zero for the database.
type version struct{ serial, code int }

// appContainer is a container of the stack.
type appContainer struct {
	version
	task        string
	service     string // without the stack's name
	color       string // the value of a variable
	database    int    // the version of its program, if it is the database
	isMigration bool
	isCanary    bool
}

func (o *stackOracle) parseContainer(image string, labels map[string]string) appContainer {
	c := appContainer{
		task:    labels["com.docker.swarm.task.name"],
		color:   labels["color"],
		service: strings.TrimPrefix(labels["com.docker.swarm.service.name"], stackName+"_"),
	}
	if _, short, ok := strings.Cut(c.service, "_"); ok && c.isOfPreview() {
		c.service = short
	}
	c.isMigration = c.service == "migrate" || strings.Contains(c.task, ".pre-start.")
	c.serial, _ = strconv.Atoi(labels["serial"]) // the database has none
	c.code, c.database = parseCode(image), parseDatabase(image)

	task, ok := store.Get[*cluster.Task](o.world.snapshot(), labels["com.docker.swarm.task.id"])
	c.isCanary = ok && task.IsCanary()
	return c
}

// codesPerBuild separates the builds of one version of the code: the images 7 and 1000007 behave the same.
const codesPerBuild = 1_000_000

// parseCode returns the version of the code that an image's tag or digest names, or 0.
func parseCode(image string) int { return parseBuild(image) % codesPerBuild }

func parseBuild(image string) int {
	if !strings.Contains(image, "app") {
		return 0
	}

	code, _ := strconv.Atoi(image[strings.LastIndex(image, ":")+1:])
	return code
}

func (c appContainer) isDatabase() bool { return c.service == "db" || c.service == "pg" }
func (c appContainer) isStorage() bool  { return c.isDatabase() || c.service == "files" }
func (c appContainer) isServer() bool {
	return !c.isStorage() && !c.isMigration && c.service != "report"
}

// appEngine gives a host's engine the application's registry, and its images their behavior.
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
		code = e.oracle.latestCode()
	}
	if code > 0 {
		ref = fmt.Sprintf("app@sha256:%064d", code)
	}
	if version := parseDatabase(ref); version > 0 {
		ref = fmt.Sprintf("database@sha256:1%063d", version)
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
	c := e.oracle.parseContainer(s.Config.Image, s.Config.Labels)
	s.Config = new(*s.Config)
	s.Config.Cmd = []string{e.oracle.traitOf(c.code).chooseScript(c)}

	if c.isScrub() {
		s.Config.Entrypoint, s.Config.Cmd = nil, s.Config.Entrypoint[2:]
	}

	files := map[string]string{}
	for _, f := range s.Files {
		files[f.Target] = string(f.Data)
	}

	e.oracle.noteFiles(c, files)
	return e.Engine.Create(ctx, s)
}

// Contacts counts a connection for a container through which a visitor has written.
func (e appEngine) Contacts(ctx context.Context, name string) (engine.Contacts, error) {
	contacts, err := e.Engine.Contacts(ctx, name)
	if _, wasVisited := e.oracle.visited.Load(name); wasVisited {
		contacts.Accepted++
	}
	return contacts, err
}

// listSockets lets the database listen from its start, so that its failed upgrades may go back with their data.
func listSockets(e machineEngine, pid int) ([]netip.AddrPort, error) {
	running, err := e.List(context.Background(), engine.ListOptions{})
	for _, c := range running {
		if parseDatabase(c.Image) == 0 {
			continue
		}
		if info, err := e.Inspect(context.Background(), c.ID); err == nil && info.State.Pid == pid {
			return []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:5432")}, nil
		}
	}
	return nil, errors.Join(err, errors.ErrUnsupported)
}
