package upload

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
)

// sendTimeout bounds the sending of one image. The largest takes this long at about 1 Mbit/s.
const sendTimeout = time.Hour

// Sender finds the images for a stack's ./ mounts, and sends what the swarm lacks.
type Sender struct {
	// Cli reaches the real swarm, also in a dry run.
	Cli   command.Cli
	Stack Stack
	// IsDryRun makes up a reference for an image that would be sent.
	IsDryRun bool

	images source.Images
	// deliveries has the folders whose files have changed, once they are checked.
	deliveries map[*Folder]*delivery
	sent       map[*hashedListing]string
	// imported has the nodes of the volumes that the swarm does not track yet, by volume.
	imported map[string][]remote
}

// NewSender completes s for the choices. It sends nothing yet.
func NewSender(ctx context.Context, s Sender, choices []Choice) (_ *Sender, err error) {
	s.deliveries, s.sent = map[*Folder]*delivery{}, map[*hashedListing]string{}
	s.imported = map[string][]remote{}
	if len(choices) > 0 && !s.Stack.HasNoFolder && s.Stack.findDeployed("", cluster.MountsImage).Type != "" {
		s.images, err = source.ListImages(ctx, s.Cli, s.Stack.Name)
	}
	return &s, err
}

// Completed is a choice with its images.
type Completed struct {
	Choice
	// Added has the mounts that the service gets besides Mount.
	Added []mount.Mount
	// HasNewFiles means that the service has this mount already, and gets other files in it.
	HasNewFiles bool
	// IsNew means that something differs from what is deployed.
	IsNew bool
}

// Complete sends the images, and returns the choices with them.
func (s *Sender) Complete(ctx context.Context, choices []Choice) ([]Completed, error) {
	all := make([]Completed, len(choices))
	for i, c := range choices {
		var err error
		all[i], err = s.completeChoice(ctx, c)
		if err != nil {
			b := c.Bind
			return nil, b.Position.Errorf("service %s: copy %s: %w", b.Service, formatPath(b.Source), err)
		}
	}
	return all, nil
}

func (s *Sender) completeChoice(ctx context.Context, c Choice) (out Completed, err error) {
	b := c.Bind
	deployed := s.Stack.findMount(b.Service, b.Target)
	out = Completed{Choice: c, Added: slices.Clone(c.nestedMounts)}
	if c.copied != nil {
		isCopy := func(m mount.Mount) bool { return isPlainCopyOf(m, b.Source) }
		out.Mount.Source = s.findImage(c.copied, deployed, isCopy)
		if out.Mount.Source == "" {
			out.Mount.Source, err = s.send(ctx, c.copied, s.Stack.findDeployed(b.Service, isCopy), nil)
		}
	}
	if err != nil {
		return out, err
	}

	isCopy := func(m mount.Mount) bool { return m.Type == mount.TypeImage || m.Type == mount.TypeTmpfs }
	out.IsNew = deployed.Type != out.Mount.Type || deployed.Source != out.Mount.Source || deployed.ReadOnly != b.ReadOnly
	out.HasNewFiles = isCopy(deployed) && isCopy(out.Mount) && deployed.Source != out.Mount.Source

	for _, f := range c.Folders {
		image, err := s.completeFolder(ctx, b.Service, f)
		if err != nil {
			return out, err
		}
		if image == "" {
			continue
		}

		out.Added = append(out.Added, f.DeliveryMount(image))
		if s.Stack.findMount(b.Service, f.DeliveryTarget()).Source != image {
			out.IsNew, out.HasNewFiles = true, out.HasNewFiles || (deployed.Type != "" && s.Stack.hasVolume(f.Volume))
		}

		// The mounts of a bare volume get the label only now, since it restarts their tasks.
		label := f.Mount(s.Stack.Name, "", false, true).VolumeOptions.Labels
		out.Mount = withLabels(out.Mount, f.Volume, label)
		for i, m := range out.Added {
			out.Added[i] = withLabels(m, f.Volume, label)
		}
	}
	return out, nil
}

// withLabels returns a mount with more labels if it is that of a volume.
func withLabels(m mount.Mount, volume string, labels map[string]string) mount.Mount {
	if m.Type == mount.TypeVolume && m.Source == volume {
		m.VolumeOptions = new(*m.VolumeOptions)
		m.VolumeOptions.Labels = maps.Clone(m.VolumeOptions.Labels)
		maps.Copy(m.VolumeOptions.Labels, labels)
	}
	return m
}

// completeFolder returns the image that a service's tasks bring into a folder, or "" if there is none.
func (s *Sender) completeFolder(ctx context.Context, service string, f *Folder) (string, error) {
	deployed := s.Stack.findDelivery(service, f)
	if f.files == nil { // nothing is deleted for a path that is missing here
		copied := s.Stack.findDeployed(service, func(m mount.Mount) bool { return isPlainCopyOf(m, f.Path) })
		return cmp.Or(deployed.Source, copied.Source), nil
	}

	if image := s.findDeployedVersion(f); image != "" {
		return image, nil
	}

	d := s.deliveries[f]
	if d == nil { // a comparison has checked none
		if s.hasOnlyPulls(ctx, f) {
			return deployed.Source, nil
		}
		d = s.newDelivery(f)
	}
	if err := s.uploadContent(ctx, f, d); err != nil {
		return "", err
	}
	return s.send(ctx, f.files, deployed, &d.Delivery)
}

// findDeployedVersion returns the deployed image with a folder's files, or "". All its services must get the same.
func (s *Sender) findDeployedVersion(f *Folder) string {
	isDelivery := func(m mount.Mount) bool { return m.Target == f.DeliveryTarget() }
	return s.findImage(f.files, s.Stack.findDelivery("", f), isDelivery)
}

// findImage returns the reference of an image with these files that a matching mount has, or "". own comes first. An
// image that is not deployed does not count: its files are older than those that caches have seen since.
func (s *Sender) findImage(l *hashedListing, own mount.Mount, matches func(mount.Mount) bool) string {
	mounts := slices.Concat(slices.Collect(maps.Values(s.Stack.Deployed))...)
	isDeployed := func(img *shoalapi.SwarmImage) bool {
		return slices.ContainsFunc(mounts, func(m mount.Mount) bool {
			return matches(m) && cluster.SwarmImageID(m.Source) == img.ID
		})
	}

	found := s.images.Find(s.Stack.Name, l.sourceHash, own.Source, isDeployed)
	if found == nil {
		return ""
	}
	return s.repository() + "@" + found.ID
}

// repository returns the name that all images of the stack's files share.
func (s *Sender) repository() string { return cluster.StackImageName(s.Stack.Name, "files") }

// send makes the files an image of the swarm, and returns its reference. If it can, it sends only their changes to the
// image of a deployed mount. d is nil for a copy.
func (s *Sender) send(
	ctx context.Context, l *hashedListing, deployed mount.Mount, d *filelist.Delivery,
) (string, error) {
	if s.IsDryRun {
		return s.repository() + "@" + l.sourceHash, nil
	}
	if ref, isSent := s.sent[l]; isSent {
		return ref, nil
	}

	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()

	step := s.Stack.Progress.StartQuietly("Sending " + formatPath(l.Source))
	defer step.End("")

	// A layer that replaces most of its base would only keep the old files on the nodes.
	query := url.Values{"stack": {s.Stack.Name}, "base": {cluster.SwarmImageID(deployed.Source)}}
	base := s.listBase(ctx, query)
	changes := l.planLayer(base)
	var baseSize int64
	for _, e := range base {
		baseSize += e.Size
	}
	if len(base) == 0 || 2*(l.tree.Size-changes.size) < baseSize || l.isLarge() {
		query.Del("base")
		changes = l.planLayer(nil)
	}
	if d != nil {
		if err := changes.addDelivery(d); err != nil {
			return "", err
		}
	}

	var part shoalapi.AddImagePart
	write := func(w io.Writer) error { return changes.write(w, time.Now().Truncate(time.Second)) }
	response, err := postArchive(ctx, s.Cli, shoalapi.PathFiles+"?"+query.Encode(), newMeter(step, changes.size), write)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	if err := json.NewDecoder(io.LimitReader(response.Body, daemon.MaxLongResponse)).Decode(&part); err != nil {
		return "", fmt.Errorf("invalid response: %w", err)
	}

	added, err := source.AddImage(ctx, s.Cli, shoalapi.AddImage{
		Names:  []string{s.repository()},
		Stack:  s.Stack.Name,
		Source: l.sourceHash,
		Parts:  []shoalapi.AddImagePart{part},
	})
	if err != nil {
		return "", err
	}

	s.sent[l] = s.repository() + "@" + added.ID
	return s.sent[l], nil
}

// listBase returns the entries of the image to build on. It returns none if the manager has not made that image itself,
// or fails, which costs only a whole upload.
func (s *Sender) listBase(ctx context.Context, query url.Values) (base []filelist.Entry) {
	if query.Get("base") == "" {
		return nil
	}

	response, err := daemon.Do(ctx, s.Cli, http.MethodGet, shoalapi.PathFiles+"?"+query.Encode(), "", nil)
	if err != nil {
		return nil
	}
	defer response.Body.Close()

	if filelist.Decode(response.Body, &base) != nil {
		return nil
	}
	return base
}
