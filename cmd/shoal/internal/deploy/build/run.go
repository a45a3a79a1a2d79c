package build

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// shownLines is the number of a failed step's last lines of output that its error has.
const shownLines = 20

// Run gives every job its image.
func (p *Plan) Run(ctx context.Context, out *progress.Printer) error {
	results := map[*Job]*shoalapi.AddImage{}
	for _, j := range p.Jobs {
		if j.Image != nil {
			continue
		}

		result, err := p.runJob(ctx, j, out)
		if errors.Is(err, errNeedsAll) {
			result, err = p.runWithAllFiles(ctx, j, out)
		}
		if err != nil {
			return err
		}

		results[j] = result
	}

	for _, j := range p.Jobs {
		if j.Image != nil {
			continue
		}

		var err error
		j.Image, err = source.AddImage(ctx, p.cli, *results[j])
		if err != nil {
			return fmt.Errorf("failed to keep the image of service %s: %w", j.section.Service, err)
		}
	}

	return nil
}

// runWithAllFiles starts a job over with its whole context. It returns nil if an image has the Source of that.
func (p *Plan) runWithAllFiles(ctx context.Context, j *Job, out *progress.Printer) (*shoalapi.AddImage, error) {
	for _, each := range j.withInputs() {
		if !each.IsRemote() {
			each.folder.needs.allPaths = true
		}
		if err := each.readContext(ctx); err != nil {
			return nil, err
		}
	}

	j.Image = p.findImage(j)
	if j.Image != nil {
		return nil, nil
	}
	return p.runJob(ctx, j, out)
}

// runJob builds for all platforms at once, and returns the request that makes the results one image.
func (p *Plan) runJob(ctx context.Context, j *Job, out *progress.Printer) (*shoalapi.AddImage, error) {
	builds := map[*Job]shoalapi.Build{}
	for _, each := range j.withInputs() {
		builds[each] = p.describe(each, out)
		if each.IsRemote() {
			continue
		}

		if err := each.folder.checkWithheld(each.tree, p.options.Withheld); err != nil {
			return nil, err
		}
		warning := each.folder.describeSecrets(each.tree, p.options.Stack.SecretFiles())
		if warning != "" && !slices.Contains(p.warned, warning) {
			p.warned = append(p.warned, warning)
			out.Warnf("%s", warning)
		}
	}

	platforms := slices.Sorted(maps.Keys(j.builders))
	parts := make([]shoalapi.AddImagePart, len(platforms))
	group, ctx := errgroup.WithContext(ctx)
	for i, platform := range platforms {
		group.Go(func() (err error) {
			parts[i], err = p.runPart(ctx, j, builds, platform, out)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}

	result := &shoalapi.AddImage{Stack: p.options.Stack.Name, Builder: parts[0].Node, Parts: parts}
	result.VariablesNumber = &p.options.VariablesNumber
	for _, service := range j.Services {
		result.Names = append(result.Names, cluster.StackImageName(result.Stack, service))
	}

	if !j.IsRemote() {
		result.Source = j.Source
	}

	return result, nil
}

// describe returns the request of a job, without a platform.
func (p *Plan) describe(j *Job, out *progress.Printer) shoalapi.Build {
	build := shoalapi.Build{
		BuildRecipe: j.recipe,
		Title:       p.options.Stack.Name + "_" + j.title,
		NoCache:     j.noCache,
		Pull:        j.pull,
		CacheFrom:   j.section.CacheFrom,
		Secrets:     map[string][]byte{},
	}
	for id, key := range j.section.Secrets {
		build.Secrets[id] = p.options.Secrets[key]
		if !j.IsRemote() && j.folder.needs.isOnlyVariable[id] { // as a task gets it
			build.Secrets[id] = bytes.TrimSuffix(compose.PlainText(build.Secrets[id]), []byte("\n"))
		}
	}

	// As in `shoal build`. BuildKit keeps these out of the image, so they are no part of the Source.
	build.Args = map[string]string{}
	for name, value := range p.cli.ConfigFile().ParseProxyConfig(p.cli.DockerEndpoint().Host, nil) {
		build.Args[name] = *value
	}
	maps.Copy(build.Args, j.recipe.Args)

	var err error
	build.Logins, err = p.findCredentials(j)
	if err != nil {
		out.Warnf("service %s is built without some of your logins: %v", j.section.Service, err)
	}

	return build
}

// findCredentials returns the client's logins for the registries that a job may ask.
func (p *Plan) findCredentials(j *Job) (map[string]registry.AuthConfig, error) {
	config := p.cli.ConfigFile()
	var hosts []string
	var errs []error
	isGuess := j.IsRemote() || j.folder.needs.anyImage
	if isGuess {
		all, err := config.GetAllCredentials()
		hosts, errs = slices.Collect(maps.Keys(all)), []error{err}
	} else {
		hosts = registriesOf(slices.Concat(j.listImages(), j.section.CacheFrom))
	}

	logins := map[string]registry.AuthConfig{}
	for _, host := range hosts {
		login, err := config.GetAuthConfig(host)
		errs = append(errs, err)

		// A swarm's token opens more than images, and the builder may be a worker.
		if _, err := cluster.ParseToken(login.Password); err == nil {
			if !isGuess {
				errs = append(errs, fmt.Errorf("that for %s is a swarm's token, which no builder gets: "+
					"an admin gives the builders one with 'shoal registry login'", host))
			}
			continue
		}

		if cmp.Or(login.Password, login.IdentityToken, login.RegistryToken) != "" {
			logins[host] = registry.AuthConfig(login)
		}
	}

	return logins, errors.Join(errs...)
}

// listImages returns the images that a job with a folder names.
func (j *Job) listImages() []string {
	return slices.AppendSeq(slices.Clone(j.folder.needs.images), maps.Values(j.images))
}

// maxBases bounds the images in a request's URL.
const maxBases = 32

// bases returns the images that a job is known to use.
func (j *Job) bases() []string {
	if j.IsRemote() {
		return nil
	}

	all := slices.Compact(slices.Sorted(slices.Values(j.listImages())))
	return all[:min(len(all), maxBases)]
}

// registriesOf returns the keys under which a client stores the logins for images.
func registriesOf(images []string) (hosts []string) {
	for _, image := range images {
		named, err := reference.ParseNormalizedNamed(image)
		if err != nil {
			continue
		}

		host := reference.Domain(named)
		if host == "docker.io" {
			host = "https://index.docker.io/v1/"
		}
		hosts = append(hosts, host)
	}

	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// runPart builds a job for one platform, on the first of its builders that begins.
func (p *Plan) runPart(
	ctx context.Context,
	j *Job,
	builds map[*Job]shoalapi.Build,
	platform string,
	out *progress.Printer,
) (part shoalapi.AddImagePart, err error) {
	for i, node := range j.builders[platform] {
		var last *Job
		for _, last = range j.withInputs() {
			err = p.buildOn(ctx, node, last, builds[last], platform, out)
			if err != nil {
				break
			}
		}
		if err == nil {
			return shoalapi.AddImagePart{Node: node.ID, Digest: p.findResult(node, j)}, nil
		}

		if ctx.Err() != nil || errors.Is(err, errNeedsAll) {
			return part, cmp.Or(context.Cause(ctx), err)
		}

		_, isRefusal := errors.AsType[refusedError](err)
		if !isRefusal || i == len(j.builders[platform])-1 {
			return part, last.explain(err, node)
		}

		out.Warnf("%s cannot build: %s", node.Name, formatRefusal(err))
	}

	return part, err
}

// buildOn has a node build a job whose inputs it has, unless it has done so in this deploy.
func (p *Plan) buildOn(
	ctx context.Context,
	node shoalapi.Builder,
	j *Job,
	build shoalapi.Build,
	platform string,
	out *progress.Printer,
) error {
	if p.findResult(node, j) != "" {
		return nil
	}

	build.Contexts = j.nameContexts(func(input *Job) string { return p.findResult(node, input) })
	title := fmt.Sprintf("Building %s on %s (%s)", cmp.Or(strings.Join(j.Services, ", "), j.title), node.Name, platform)
	r := request{
		nodeID:    node.ID,
		purpose:   url.Values{"stack": {p.options.Stack.Name}, "service": {j.section.Service}, "base": j.bases()},
		build:     build,
		tree:      j.tree,
		isPartial: !j.IsRemote() && !j.folder.needs.allPaths,
		step:      out.Start(title),
		out:       out,
	}
	r.purpose.Set("variables", fmt.Sprint(p.options.VariablesNumber))

	digest, err := r.run(ctx, p.cli)
	if err != nil {
		r.step.End("") // the error has the output that counts
		return err
	}

	r.step.Done()
	p.built.Store(node.ID+j.Source, digest)
	return nil
}

// findResult returns the digest of what a node has built for a job, or "".
func (p *Plan) findResult(node shoalapi.Builder, j *Job) string {
	found, _ := p.built.Load(node.ID + j.Source)
	digest, _ := found.(string)
	return digest
}

func formatRefusal(err error) string {
	return strings.TrimPrefix(err.Error(), "Error response from daemon: ")
}

// explain formats the error of a job on a node, with the line at fault and the end of the failed step's output.
func (j *Job) explain(err error, node shoalapi.Builder) error {
	if errdefs.IsPermissionDenied(err) {
		return errorAt(j.section.Position(), j.section, "%s", formatRefusal(err))
	}

	failure, ok := errors.AsType[failedError](err)
	if !ok {
		lost := errorAt(j.section.Position(), j.section, "cannot build on %s: %s", node.Name, formatRefusal(err))
		return errdefs.ErrUnavailable.WithMessage(lost.Error()) // the same build may yet succeed
	}

	at, where := j.section.Position(), ""
	switch {
	case failure.Line == 0:
	case j.section.Recipe.Dockerfile != "":
		at, where = j.section.Position("dockerfile_inline"), fmt.Sprintf(" at line %d of its Dockerfile", failure.Line)
	case j.IsRemote():
		where = fmt.Sprintf(" at line %d of its Dockerfile", failure.Line)
	default:
		at = compose.Position{File: source.ShortPath(j.folder.dockerfilePath), Line: failure.Line}
	}

	message := cmp.Or(j.adviseOnSwarmImage(failure.Message, node.Name), failure.Message)
	headline := errorAt(at, j.section, "the build failed on %s%s: %s", node.Name, where, message)
	lines := []string{headline.Error()}
	if failure.Step != "" {
		lines = append(lines, progress.Wrap("  "+failure.Step, "    "))
	}

	output := slices.Collect(strings.Lines(failure.Output))
	for _, line := range output[max(0, len(output)-shownLines):] {
		lines = append(lines, progress.Quote(line))
	}

	return errors.New(strings.Join(lines, "\n"))
}
