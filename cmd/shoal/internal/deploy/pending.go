package deploy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// pendingImage is the result of `compose build` or `compose pull` for a service, until a deploy applies it. The client
// stores it for one folder and swarm, so that it cannot affect a colleague's commands.
type pendingImage struct {
	// Image has a digest.
	Image string
	// PulledAs is the image's name in the files, or "" for a build.
	PulledAs string `json:",omitempty"`
	// Replaces is the image that was deployed at the time. Once the service has another image, the entry is obsolete.
	Replaces string
	// Context is set if Image is pulled for a service that could be built. It is the hash of the build's context.
	Context string `json:",omitempty"`
	// VariablesNumber is set for a pull while operators' variables were unaccepted, which may have chosen the tag.
	VariablesNumber uint64 `json:",omitempty"`
}

// pendingImages holds the pending images of one project.
type pendingImages struct {
	file      string                  // "" if this caller keeps no pending images
	byService map[string]pendingImage // by full name
	stack     string
	before    deployed.Stack
	// variablesNumber is what a new pull gets as [pendingImage.VariablesNumber].
	variablesNumber uint64
}

// readPending returns the project's pending images, without those that are obsolete.
func readPending(cli command.Cli, opts Options, before deployed.Stack) (pendingImages, error) {
	p := pendingImages{byService: map[string]pendingImage{}, stack: opts.Stack, before: before}
	if stored := opts.Compose.Stored; len(stored.Unaccepted) > 0 {
		p.variablesNumber = stored.Number
	}
	if opts.PendingDir == "" || !opts.FindsProject {
		return p, nil
	}

	folder, _ := filepath.Abs(filepath.Dir(opts.Compose.Files[0])) // findFiles has reported the error
	key := sha256.Sum256(fmt.Appendln(nil, cli.CurrentContext(), cli.DockerEndpoint().Host, opts.Stack, folder))
	p.file = filepath.Join(opts.PendingDir, fmt.Sprintf("%x.json", key[:16]))
	data, err := os.ReadFile(p.file)
	if err != nil {
		return p, nil // a client that cannot read the folder could not have written to it either
	}

	var stored map[string]pendingImage
	if err := json.Unmarshal(data, &stored); err != nil {
		return p, fmt.Errorf("%s is damaged: %w\nDelete it, and repeat the last build or pull", p.file, err)
	}

	for service, entry := range stored {
		if entry.Replaces == before.LastImage(service) {
			p.byService[service] = entry
		}
	}
	return p, nil
}

// set notes a service's next image, unless that is the deployed one.
func (p pendingImages) set(service, image, pulledAs string) {
	delete(p.byService, service)
	if old := p.before.LastImage(service); old != image && (old != "" || pulledAs != "") {
		p.byService[service] = p.newEntry(service, image, pulledAs)
	}
}

func (p pendingImages) newEntry(service, image, pulledAs string) pendingImage {
	entry := pendingImage{Image: image, PulledAs: pulledAs, Replaces: p.before.LastImage(service)}
	if pulledAs != "" {
		entry.VariablesNumber = p.variablesNumber
	}
	return entry
}

// setPulledInsteadOfBuilt notes the registry's image for a service that could be built. The choice counts also before
// the first deploy, and if the service has that image already.
func (p pendingImages) setPulledInsteadOfBuilt(service, image, pulledAs, contextHash string) {
	entry := p.newEntry(service, image, pulledAs)
	entry.Context = contextHash
	p.byService[service] = entry
}

func (p pendingImages) write() error {
	path := p.file
	if len(p.byService) == 0 {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}

	data, err := json.Marshal(p.byService)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("cannot record the new images: %w\nSet DOCKER_CONFIG to a writable folder", err)
	}

	temporary := fmt.Sprint(path, ".", os.Getpid())
	if err := os.WriteFile(temporary, data, 0o600); err != nil {
		return err
	}
	return os.Rename(temporary, path)
}

// forget drops the entries of the deployed services, which a rollback would otherwise revive.
func (p pendingImages) forget(stack *compose.Stack) error {
	if len(p.byService) == 0 {
		return nil
	}

	for _, spec := range stack.Services {
		delete(p.byService, spec.Name)
	}
	return p.write()
}

// applyBuilds returns the deployed services as if they had their pending builds. Among images of the same source,
// a deploy then prefers that of `compose build --no-cache`.
func (p pendingImages) applyBuilds() map[string]swarm.Service {
	services := maps.Clone(p.before.Services)
	for name, entry := range p.byService {
		if s := services[name]; entry.PulledAs == "" {
			s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: entry.Image}
			services[name] = s
		}
	}
	return services
}

// findPending is [readPending] for a command that does not load the files.
func findPending(ctx context.Context, cli command.Cli, opts Options) (pendingImages, error) {
	opts, err := findFiles(opts)
	if err != nil {
		return pendingImages{}, err
	}

	before, err := observe.ReadStack(ctx, cli, opts.Stack)
	if err != nil {
		return pendingImages{}, err
	}
	return readPending(cli, opts, before)
}

// FindPendingImage returns the image that this folder has built or pulled for a service, and has not deployed yet, or
// "" for the deployed one. As in Compose, an image's name stands for its last build or pull. It fails if the files
// name an image that has had neither.
func FindPendingImage(ctx context.Context, cli command.Cli, opts Options, drift Drift) (string, error) {
	pending, err := findPending(ctx, cli, opts)
	if err != nil {
		return "", err
	}

	service := pending.stack + "_" + drift.Service
	entry, deployedName := pending.byService[service], pending.before.Services[service].Spec.Labels[convert.LabelImage]
	name, image := cmp.Or(drift.ImageName, deployedName), entry.Image
	runsLocalTag := strings.HasPrefix(pending.before.Image(service), cluster.LocalRepository(pending.stack))
	switch {
	case runsLocalTag && image == "" && slices.Contains(drift.Keys, "image"):
		return "", fmt.Errorf("the command did not run: the present image of %s is not deployed.\n"+
			"Deploy it first, and migrate in a pre_start hook: see 'shoal docs migrations'", name)
	case name != deployedName && image != drift.Image:
		return "", fmt.Errorf("the command did not run: %s has the image %s here, which is not deployed.\n"+
			"To use that image, run 'shoal compose pull' first, or add --build", drift.Service, name)
	case image == pending.before.Image(service), entry.PulledAs != "" && entry.PulledAs != name:
		return "", nil
	}

	// The swarm keeps no record of a pull, so removing the variable would hide who has chosen the image.
	if number := entry.VariablesNumber; number != 0 {
		stored, err := VariableStore{Cli: cli, Stack: pending.stack}.Fetch(ctx, false)
		if err != nil || stored.Number != number {
			return "", cmp.Or(err, fmt.Errorf("the stored variables have changed since the last pull of %s:\n"+
				"run 'shoal compose pull' again", service))
		}
	}

	id := cluster.SwarmImageID(image)
	if id == "" {
		return image, nil
	}

	stored, err := source.ListImages(ctx, cli, pending.stack)
	if err != nil || slices.ContainsFunc(stored, func(i shoalapi.SwarmImage) bool { return i.ID == id }) {
		return image, err
	}

	delete(pending.byService, service)
	return "", errors.Join(fmt.Errorf("the last build of %s was not deployed, and has expired:\n"+
		"add --build, or repeat this command to use the deployed image", service), pending.write())
}
