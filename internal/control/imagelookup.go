package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// LookupFailure is a registry lookup that has not found an image. Either the image is absent, or the registry has not
// answered and the result is unknown.
type LookupFailure struct {
	Image string
	Err   error
}

// IsAbsent reports whether the registry has answered. Registries deny access to a repository that does not exist, so a
// denial counts.
func (f *LookupFailure) IsAbsent() bool {
	return errdefs.IsNotFound(f.Err) || registryauth.IsRefusal(f.Err)
}

// Cause returns the registry's answer, or why there is none.
func (f *LookupFailure) Cause() string {
	if errdefs.IsDeadlineExceeded(f.Err) {
		return "the registry did not answer in time"
	}
	return TrimPullPrefix(registryauth.WithWayOut(f.Err).Error())
}

// TrimPullPrefix removes the "cannot pull IMAGE: " with which some of the engine's errors begin, for a message that
// names the image itself.
func TrimPullPrefix(message string) string {
	if prefix, cause, ok := strings.Cut(message, ": "); ok && strings.HasPrefix(prefix, "cannot pull ") {
		return cause
	}
	return message
}

// Warning describes the failure for a service that goes on with the plain tag. If the result is unknown, it begins
// with Docker's words.
func (f *LookupFailure) Warning() string {
	if f.IsAbsent() {
		return fmt.Sprintf("image %s cannot be pulled: %s", f.Image, f.Cause())
	}

	return fmt.Sprintf("image %s could not be accessed on a registry to record its digest. "+
		"Each node will access %[1]s independently, "+
		"possibly leading to different nodes running different versions of the image (%s)", f.Image, f.Cause())
}

// ImageQuery says how [Control.LookUp] is to resolve the image of a spec.
type ImageQuery struct {
	// IsRequested is the client's wish to pin the image.
	IsRequested bool
	// Err is the error of a lookup that the caller has made itself.
	Err error

	isShared bool // see isSharedTag
}

// lookUpImage pins the image of spec, if that is called for. A failed lookup never takes a digest from a service: that
// would replace its tasks by ones that cannot pull their image. old may be nil.
func (c *Control) lookUpImage(
	ctx context.Context,
	snap *store.Snapshot,
	old *cluster.Service,
	spec *swarm.ServiceSpec,
	auth string,
	query ImageQuery,
) (failure *LookupFailure, warnings []string) {
	image, err := cluster.ImageOf(spec), query.Err

	// Where the caller was denied, the service's stored credentials may still work.
	isWorthAsking := err == nil || registryauth.IsRefusal(err)
	if isWorthAsking && !hasDigest(image) && needsPin(old, spec, query.IsRequested) {
		err = c.pinImage(ctx, snap, cmp.Or(old, &cluster.Service{}).ID, spec, auth)
	}

	if query.Err != nil && old != nil && hasDigest(currentImage(old)) && currentImage(old) == cluster.ImageOf(spec) {
		keepImage(spec, old) // the digest is known, so only the platforms are missing
		return nil, nil
	}
	if err == nil {
		return nil, nil
	}

	failure = &LookupFailure{Image: image, Err: err}
	if failure.IsAbsent() && query.isShared { // the swarm's own image takes the place of the registry's
		return nil, nil
	}
	if old == nil || hasDigest(image) || cluster.IsSwarmImage(image) {
		return failure, nil
	}

	oldTag, digest := cluster.SplitDigest(currentImage(old))
	if digest == "" || cluster.ImageName(oldTag) != cluster.ImageName(image) {
		return failure, nil
	}

	keepImage(spec, old)
	return nil, []string{fmt.Sprintf("%s keeps its current image (%s), because %s cannot be looked up: %s",
		spec.Name, cluster.ShortDigest(digest), image, failure.Cause())}
}

// keepImage gives spec the image of old, and the platforms that came with it unless spec names its own.
func keepImage(spec *swarm.ServiceSpec, old *cluster.Service) {
	container := *spec.TaskTemplate.ContainerSpec
	container.Image = currentImage(old)
	spec.TaskTemplate.ContainerSpec = &container

	placement := *cmp.Or(spec.TaskTemplate.Placement, &swarm.Placement{})
	if had := old.Spec.TaskTemplate.Placement; had != nil && len(had.Platforms) > 0 && len(placement.Platforms) == 0 {
		placement.Platforms = slices.Clone(had.Platforms)
		spec.TaskTemplate.Placement = &placement
	}
}

// isSharedTag reports whether image is a plain tag that nodes can get from the swarm, now or once local is stored.
func isSharedTag(snap *store.Snapshot, image string, local []localImage) bool {
	if _, isKept := snap.ImageByRef(image); isKept && snap.Swarm().SharesImages() {
		return true
	}
	return slices.ContainsFunc(local, func(l localImage) bool { return l.record.Names[0] == cluster.ImageName(image) })
}

// DescribePlatformMismatch returns a message with both platforms if a spec has a new image, and only the platform rules
// out all of its nodes. Otherwise it returns "". Nodes that are down count, since they may return. old may be nil.
func DescribePlatformMismatch(snap *store.Snapshot, spec *swarm.ServiceSpec, old *cluster.Service) string {
	placement := spec.TaskTemplate.Placement
	isUnchanged := old != nil && currentImage(old) == cluster.ImageOf(spec)
	if placement == nil || len(placement.Platforms) == 0 || isUnchanged {
		return ""
	}

	anyPlatform := &cluster.Service{Service: swarm.Service{Spec: *spec}}
	anyPlatform.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: placement.Constraints}

	var ofNodes []swarm.Platform
	for n := range store.List[*cluster.Node](snap) {
		if !homes.Suits(n, anyPlatform) {
			continue
		}

		platform := n.Description.Platform
		if platform.OS == "" || cluster.SupportsPlatform(placement.Platforms, platform) { // "": it has yet to report
			return ""
		}
		ofNodes = append(ofNodes, platform)
	}
	if len(ofNodes) == 0 {
		return ""
	}

	image := "the image to build" // it has no name yet when the client checks the file
	if tag, _ := cluster.SplitDigest(cluster.ImageOf(spec)); tag != "" {
		image = "image " + tag
	}
	return fmt.Sprintf("%s is for %s, but the nodes for %s are %s: use an image for their platform",
		image, describePlatforms(placement.Platforms), spec.Name, describePlatforms(ofNodes))
}

func describePlatforms(platforms []swarm.Platform) string {
	var names []string
	for _, p := range platforms {
		names = append(names, cluster.BuildPlatform(p))
	}

	slices.Sort(names)
	return text.List(slices.Compact(names))
}
