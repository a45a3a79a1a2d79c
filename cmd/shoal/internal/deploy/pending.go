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

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// pendingImage is the result of `compose build` or `compose pull` for a service, until a deploy applies it. The client
// stores it for one folder and swarm, so that it cannot affect a colleague's commands (ADR 95).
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

// pendingFile returns the path of the file with the project's pending images, or "" if this way to deploy has none.
func (d *Deployment) pendingFile() string {
	if d.opts.PendingDir == "" || !d.opts.FindsProject {
		return ""
	}

	folder, _ := filepath.Abs(filepath.Dir(d.opts.Compose.Files[0])) // findFiles has reported the error
	key := sha256.Sum256(fmt.Appendln(nil, d.cli.CurrentContext(), d.cli.DockerEndpoint().Host, d.opts.Stack, folder))
	return filepath.Join(d.opts.PendingDir, fmt.Sprintf("%x.json", key[:16]))
}

// readPending sets d.pending. It follows readSwarm.
func (d *Deployment) readPending(context.Context) error {
	d.pending = map[string]pendingImage{}
	data, err := os.ReadFile(d.pendingFile())
	if err != nil {
		return nil // a client that cannot read the folder could not have written to it either
	}

	var stored map[string]pendingImage
	if err := json.Unmarshal(data, &stored); err != nil {
		return fmt.Errorf("%s is damaged: %w\nDelete it, and repeat the last build or pull", d.pendingFile(), err)
	}

	for service, entry := range stored {
		if entry.Replaces == d.deployedImage(service) {
			d.pending[service] = entry
		}
	}
	return nil
}

func (d *Deployment) deployedImage(service string) string {
	return cluster.ImageOf(new(d.current[service].Spec))
}

// setPending notes a service's next image, unless that is the deployed one.
func (d *Deployment) setPending(service, image, pulledAs string) {
	delete(d.pending, service)
	if deployed := d.deployedImage(service); deployed != "" && deployed != image {
		d.pending[service] = d.newPendingImage(service, image, pulledAs)
	}
}

func (d *Deployment) newPendingImage(service, image, pulledAs string) pendingImage {
	entry := pendingImage{Image: image, PulledAs: pulledAs, Replaces: d.deployedImage(service)}
	if stored := d.opts.Compose.Stored; pulledAs != "" && len(stored.Unaccepted) > 0 {
		entry.VariablesNumber = stored.Number
	}
	return entry
}

// setPulledInsteadOfBuilt notes the registry's image for a service that could be built. The choice counts also before
// the first deploy, and if the service has that image already.
func (d *Deployment) setPulledInsteadOfBuilt(service, image, pulledAs, contextHash string) {
	entry := d.newPendingImage(service, image, pulledAs)
	entry.Context = contextHash
	d.pending[service] = entry
}

func (d *Deployment) writePending() error {
	path := d.pendingFile()
	if len(d.pending) == 0 {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}

	data, err := json.Marshal(d.pending)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.opts.PendingDir, 0o700); err != nil {
		return fmt.Errorf("cannot record the new images: %w\nSet DOCKER_CONFIG to a writable folder", err)
	}

	temporary := fmt.Sprint(path, ".", os.Getpid())
	if err := os.WriteFile(temporary, data, 0o600); err != nil {
		return err
	}
	return os.Rename(temporary, path)
}

// recordBuilds makes the images that buildImages has chosen the pending ones.
func (d *Deployment) recordBuilds(context.Context) error {
	for _, spec := range d.stack.Services {
		if image := cluster.ImageOf(&spec); cluster.SwarmImageID(image) != "" {
			d.setPending(spec.Name, image, "")
		}
	}
	return d.writePending()
}

// forgetPending drops the entries of the deployed services, which a rollback would otherwise revive.
func (d *Deployment) forgetPending() {
	if len(d.pending) == 0 {
		return
	}

	for _, spec := range d.stack.Services {
		delete(d.pending, spec.Name)
	}
	if err := d.writePending(); err != nil {
		d.progress.Warnf("%v", err)
	}
}

// withPendingBuilds returns the deployed services as if they had their pending builds. Among images of the same source,
// a deploy then prefers that of `compose build --no-cache`.
func (d *Deployment) withPendingBuilds() map[string]swarm.Service {
	services := maps.Clone(d.current)
	for name, entry := range d.pending {
		if s := services[name]; entry.PulledAs == "" {
			s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: entry.Image}
			services[name] = s
		}
	}
	return services
}

// usePulledImage gives a spec the image that `compose pull` has found for its tag, and reports whether there is one.
func (d *Deployment) usePulledImage(spec *swarm.ServiceSpec, skipsRegistry bool) bool {
	entry, task := d.pending[spec.Name], &spec.TaskTemplate
	isPulled := entry.PulledAs == task.ContainerSpec.Image && entry.Image != entry.Replaces
	if !isPulled || d.chooseResolve(spec) != ResolveChanged {
		return false
	}

	task.ContainerSpec.Image = entry.Image

	// Only the registry knows the new platforms. A plan must not claim that the service loses them.
	old := d.current[spec.Name].Spec.TaskTemplate.Placement
	if skipsRegistry && old != nil && len(task.Placement.Platforms) == 0 {
		task.Placement.Platforms = old.Platforms
	}
	return true
}

// FindPendingImage returns the image that this folder has built or pulled for a service, given by its full name, and
// has not deployed yet. It returns "" if there is none.
func (d *Deployment) FindPendingImage(ctx context.Context, service string) (string, error) {
	if err := runSteps(ctx, d.findFiles, d.readSwarm, d.readPending); err != nil {
		return "", err
	}

	image := d.pending[service].Image
	if image == d.deployedImage(service) {
		return "", nil
	}

	// The swarm keeps no record of a pull, so removing the variable would hide who has chosen the image.
	if number := d.pending[service].VariablesNumber; number != 0 {
		stored, err := VariableStore{Cli: d.cli, Stack: d.opts.Stack}.Fetch(ctx, false)
		if err != nil || stored.Number != number {
			return "", cmp.Or(err, fmt.Errorf("the stored variables have changed since the last pull of %s:\n"+
				"run 'shoal compose pull' again", service))
		}
	}

	id := cluster.SwarmImageID(image)
	if id == "" {
		return image, nil
	}

	images, err := source.ListImages(ctx, d.cli, d.opts.Stack)
	if err != nil || slices.ContainsFunc(images, func(i shoalapi.SwarmImage) bool { return i.ID == id }) {
		return image, err
	}

	delete(d.pending, service)
	return "", errors.Join(fmt.Errorf("the last build of %s was not deployed, and has expired:\n"+
		"add --build, or repeat this command to use the deployed image", service), d.writePending())
}
