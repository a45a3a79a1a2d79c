// Package build turns the `build` sections of a stack into images of the swarm. It needs no Docker and links no
// BuildKit: nodes build.
//
//  1. [Prepare] reads each Dockerfile, lists the files that it can use (dockerfile.go, context.go), and hashes them
//     into a Source. Sections with one Source are one [Job], which is done if an image of the stack has that Source
//     and the platforms of the services' nodes. Otherwise the manager names its builders (nodes.go).
//  2. [Plan.Run] sends each job to a node of each platform (request.go), with the files that the node lacks
//     (upload.go). Only when all have succeeded do the results become images of the swarm, so that a failure changes
//     nothing.
package build

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Options holds what a deploy knows about its builds.
type Options struct {
	Stack    *compose.Stack
	Deployed map[string]swarm.Service // by full name
	Secrets  map[string][]byte        // by key
	Withheld []string                 // the paths of the files that no context may have
	// NoCache and Pull are as in a build section, for all. Either makes a job run although an image has its Source.
	NoCache, Pull bool
	// OnlyCompares finds the image with a job's Source even if its section asks for a build at every deploy.
	OnlyCompares bool
	// VariablesNumber is that of the stored variables with which Stack was read.
	VariablesNumber uint64
}

// Plan is the builds of one deploy.
type Plan struct {
	Jobs []*Job

	cli      command.Cli
	options  Options
	builders *shoalapi.Builders // for a service without constraints
	images   source.Images
	warned   []string
	built    sync.Map // the digests of this deploy's results, by node ID and Source
	// isAdmin reports whether the caller may build with an ADD of a URL. An operator keeps the admin's image.
	isAdmin func() bool
}

// Job is the making of one image.
type Job struct {
	// Services lists those that run the image, named as in the file. The first has the section.
	Services []string
	Source   string
	// Image is nil while the job has yet to run.
	Image *shoalapi.SwarmImage

	title   string // its service or, for a folder among its contexts, SERVICE/NAME
	section *compose.Build
	recipe  shoalapi.BuildRecipe
	folder  *folder      // nil for a remote context
	tree    *source.Tree // empty for one
	noCache bool
	pull    bool
	// inputs and images give what names in the Dockerfile stand for. The job's node builds its inputs first, mostly from
	// its cache.
	inputs map[string]*Job
	images map[string]string
	// platforms gives the line that asks for each, and builders its nodes, the best first.
	platforms map[string]compose.Position
	builders  map[string][]shoalapi.Builder
}

// IsRemote reports whether the job's context is a URL. Its content is unknown, so the job runs at every deploy.
func (j *Job) IsRemote() bool { return j.folder == nil }

// addsFromURL reports whether the job's Dockerfile adds what a URL has at the time of the build.
func (j *Job) addsFromURL() bool { return !j.IsRemote() && j.folder.needs.downloads }

// Prepare finds out what must be built, and where. It sends nothing, and refuses all that can be known without that.
func Prepare(ctx context.Context, cli command.Cli, o Options) (*Plan, error) {
	p := &Plan{cli: cli, options: o}
	p.isAdmin = sync.OnceValue(func() bool { return len(daemon.FetchGrants(ctx, cli)) == 0 })

	var err error
	p.builders, err = AskForBuilders(ctx, cli, o.Stack.Name, nil)
	if err != nil {
		return nil, err
	}

	p.images, err = source.ListImages(ctx, cli, o.Stack.Name)
	if err != nil {
		return nil, err
	}

	var errs []error
	for _, section := range o.Stack.Builds() {
		if !section.IsIgnored {
			errs = append(errs, p.addSection(ctx, section))
		}
	}

	for _, j := range p.Jobs {
		j.Image = p.findImage(j)
		if j.Image == nil {
			errs = append(errs, p.chooseBuilders(j))
		}
	}

	return p, errors.Join(errs...)
}

// newJob reads the Dockerfile of a section, and those of the builds that it needs.
func (p *Plan) newJob(section *compose.Build, waiting []string) (j *Job, err error) {
	j = &Job{
		title:     section.Service,
		section:   section,
		recipe:    section.Recipe,
		noCache:   section.NoCache || p.options.NoCache,
		pull:      section.Pull || p.options.Pull,
		inputs:    map[string]*Job{},
		images:    map[string]string{},
		platforms: map[string]compose.Position{},
	}
	if section.Context != "" {
		j.folder, err = openFolder(section, composeFiles(p.options.Stack))
		if err != nil {
			return nil, err
		}

		j.recipe.Dockerfile, j.recipe.DockerfilePath = j.folder.dockerfile, ""
	}

	return j, p.addInputs(j, waiting)
}

// addSection gives the services that run a section's image to a new job, or to one with the same Source.
func (p *Plan) addSection(ctx context.Context, section *compose.Build) error {
	j, err := p.newJob(section, nil)
	if err != nil {
		return err
	}

	for _, each := range j.withInputs() {
		if err := each.readContext(ctx); err != nil {
			return err
		}
	}

	if i := slices.IndexFunc(p.Jobs, func(other *Job) bool { return other.Source == j.Source }); i >= 0 {
		j = p.Jobs[i]
	} else {
		p.Jobs = append(p.Jobs, j)
	}

	j.noCache = j.noCache || section.NoCache
	j.pull = j.pull || section.Pull
	for _, service := range Users(p.options.Stack, section) {
		j.Services = append(j.Services, service)
		if err := p.addPlatforms(ctx, j, section, service); err != nil {
			return err
		}
	}

	return nil
}

func composeFiles(stack *compose.Stack) (names []string) {
	given, referenced := stack.Files()
	for _, file := range slices.Concat(given, referenced) {
		names = append(names, file.Name)
	}
	return names
}

// readContext sets the job's tree and Source.
func (j *Job) readContext(ctx context.Context) (err error) {
	hash := ""
	j.tree = &source.Tree{}
	if !j.IsRemote() {
		j.tree, err = j.folder.scan(ctx)
		if err == nil {
			hash, err = j.tree.Hash(ctx)
		}
	}

	at := j.section.Position("context")
	if tooLarge, ok := errors.AsType[*source.TooLargeError](err); ok {
		return errorAt(at, j.section, "the context %v: add what the image does not need to %s",
			tooLarge, source.ShortPath(j.folder.ignorePath))
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), errorAt(at, j.section, "%v: if the image does not need it, add it to %s",
			err, source.ShortPath(j.folder.ignorePath)))
	}

	// Like BuildKit's cache, the Source does not cover the values of secrets: a new token is no reason for a new image,
	// and a hash would let a weak one be guessed.
	j.Source, err = source.Of(hash, struct {
		shoalapi.BuildRecipe
		Secrets  map[string]string `json:",omitempty"`
		Contexts map[string]string `json:",omitempty"`
	}{j.recipe, j.section.Secrets, j.nameContexts(func(input *Job) string { return input.Source })})
	return err
}

// Users returns the services that run the image of a section: its own, then those without a section whose `image` names
// it. Where several sections have that name, those go with the first.
func Users(stack *compose.Stack, section *compose.Build) []string {
	users, all := []string{section.Service}, stack.Builds()
	for _, spec := range stack.Services {
		service := strings.TrimPrefix(spec.Name, stack.Name+"_")
		hasSection := slices.ContainsFunc(all, func(b *compose.Build) bool { return b.Service == service })
		image := cluster.ImageOf(&spec)
		first := slices.IndexFunc(all, func(b *compose.Build) bool { return stack.IsImageOf(image, b) })
		if !hasSection && first >= 0 && all[first] == section {
			users = append(users, service)
		}
	}

	return users
}

// addPlatforms adds to a job the platforms that a service needs.
func (p *Plan) addPlatforms(ctx context.Context, j *Job, section *compose.Build, service string) (err error) {
	stack := p.options.Stack
	if own, at := stack.Platform(service); own != nil && own.Architecture != "" {
		j.platforms[cluster.BuildPlatform(*own)] = at
		return nil
	}

	for i, platform := range section.Platforms {
		parts := strings.Split(platform, "/")
		name := cluster.BuildPlatform(swarm.Platform{OS: parts[0], Architecture: parts[1]})
		j.platforms[name] = section.Position("platforms", strconv.Itoa(i))
	}
	if len(section.Platforms) > 0 {
		return nil
	}

	i := slices.IndexFunc(stack.Services, func(s swarm.ServiceSpec) bool { return s.Name == stack.Name+"_"+service })
	if i < 0 { // the deploy names only another user of its image
		return nil
	}

	allowed := p.builders
	if placement := stack.Services[i].TaskTemplate.Placement; placement != nil && len(placement.Constraints) > 0 {
		allowed, err = AskForBuilders(ctx, p.cli, stack.Name, placement.Constraints)
		if err != nil {
			return err
		}
	}

	for _, name := range allowed.Platforms {
		j.platforms[name] = section.Position()
	}
	return nil
}

// findImage returns an existing image that was built from the job's sources, or nil. It may have more platforms than
// needed, so that removing the last node of a platform causes no new build.
func (p *Plan) findImage(j *Job) *shoalapi.SwarmImage {
	alwaysRuns := slices.ContainsFunc(j.withInputs(), func(j *Job) bool {
		return j.noCache || j.pull || j.IsRemote() || (j.addsFromURL() && p.isAdmin())
	})
	if alwaysRuns && !p.options.OnlyCompares {
		return nil
	}

	deployed := ""
	for _, service := range j.Services {
		if c := p.options.Deployed[p.options.Stack.Name+"_"+service].Spec.TaskTemplate.ContainerSpec; c != nil {
			deployed = cmp.Or(deployed, c.Image)
		}
	}

	return p.images.Find(p.options.Stack.Name, j.Source, deployed, func(image *shoalapi.SwarmImage) bool {
		missing := maps.Clone(j.platforms)
		for _, platform := range image.Platforms() {
			delete(missing, cluster.BuildPlatform(platform))
		}
		return len(missing) == 0
	})
}

func (p *Plan) chooseBuilders(j *Job) error {
	j.builders = map[string][]shoalapi.Builder{}
	for _, platform := range slices.Sorted(maps.Keys(j.platforms)) {
		builders, err := buildersFor(p.builders, platform)
		if err != nil {
			return errorAt(j.platforms[platform], j.section, "%v", err)
		}

		j.builders[platform] = builders
	}

	return nil
}

// errorAt returns an error about a section that names a line, wrapped for a terminal.
func errorAt(at compose.Position, section *compose.Build, format string, args ...any) error {
	err := at.Errorf("service %s: %s", section.Service, fmt.Sprintf(format, args...))
	return errors.New(progress.Wrap(err.Error(), "  "))
}

// Inputs returns the files and folders on this machine whose change may change a stack's images.
func Inputs(ctx context.Context, stack *compose.Stack) (paths []string) {
	sections := slices.Clone(stack.Builds())
	for _, section := range stack.Builds() {
		for _, c := range section.Contexts {
			sections = append(sections, section.CopyOnly(c))
		}
	}

	for _, section := range sections {
		if section.Context == "" {
			continue
		}

		dockerfile := dockerfilePath(section.Context, section.Recipe.DockerfilePath)
		paths = append(paths, section.Context, filepath.Join(section.Context, ".dockerignore"),
			dockerfile, dockerfile+".dockerignore")

		// The deploy reports the errors.
		f, err := openFolder(section, composeFiles(stack))
		if err != nil {
			continue
		}

		if tree, err := f.scan(ctx); err == nil {
			for _, e := range tree.Entries {
				paths = append(paths, filepath.Join(tree.Root, e.Path))
			}
		}
	}

	return paths
}
