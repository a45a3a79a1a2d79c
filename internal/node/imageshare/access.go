package imageshare

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/volume/homes"
)

var errNotShared = errdefs.ErrNotFound.WithMessage("this swarm does not share images")

// findImage returns the image that other nodes may give to a node for ref; see [engine.Peers].
func findImage(snap *store.Snapshot, node *cluster.Node, ref, serviceID string) (engine.ImageContent, error) {
	if !cluster.IsSwarmImage(ref) && !snap.Swarm().SharesImages() {
		return engine.ImageContent{}, errNotShared
	}

	if record, ok := snap.ImageByRef(ref); ok {
		return describeRecord(record, ref), checkRecordAccess(snap, node, record)
	}
	if cluster.IsSwarmImage(ref) {
		return engine.ImageContent{}, errdefs.ErrNotFound.WithMessage(
			"No such image: " + ref + ": 'shoal image ls --swarm' lists the swarm's images")
	}

	proved := digestOf(ref)
	if svc, ok := store.Get[*cluster.Service](snap, serviceID); ok && proved == "" {
		proved = digest.Digest(svc.Pulled[ref])
	}
	if proved == "" {
		return engine.ImageContent{}, errdefs.ErrNotFound.WithMessage("the swarm has no copy of " + ref)
	}

	img := describePulled(cluster.Repository(ref), proved)
	_, err := checkPulledAccess(snap, node, img.Ref, serviceID, false)
	return img, err
}

// digestOf returns the digest that a reference pins, or "".
func digestOf(ref string) digest.Digest {
	_, pinned, _ := strings.Cut(ref, "@")
	return digest.Digest(pinned)
}

func describePulled(repository string, d digest.Digest) engine.ImageContent {
	return engine.ImageContent{Ref: repository + "@" + d.String(), Root: ocispec.Descriptor{Digest: d}}
}

// describeRecord returns a record's image, in the swarm's repository for name.
func describeRecord(record *cluster.Image, name string) engine.ImageContent {
	img := agent.ImageContent(cluster.SwarmImageRef(name, record.ID), record.Root, record.Index, record.Parts)
	for i, part := range record.Parts {
		if p := part.Platform; p != (swarm.Platform{}) {
			img.Manifests[i].Platform = &ocispec.Platform{OS: p.OS, Architecture: p.Architecture}
		}
	}
	return img
}

// checkRecordAccess returns an error unless the node is a manager, keeps the image, or has work that names it.
func checkRecordAccess(snap *store.Snapshot, node *cluster.Node, record *cluster.Image) error {
	if node.Spec.Role == swarm.NodeRoleManager || slices.Contains(record.Keepers, node.ID) {
		return nil
	}

	for _, spec := range workOf(snap, node.ID) {
		for ref := range cluster.ImageRefs(spec) {
			named, ok := snap.ImageByRef(ref)
			if ok && named.ID == record.ID && (cluster.IsSwarmImage(ref) || snap.Swarm().SharesImages()) {
				return nil
			}
		}
	}

	return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
		"a worker gets only the swarm's images of its own tasks, and %s has none with that one: use a manager",
		node.Description.Hostname))
}

// checkPulledAccess returns an error unless the node has work of the service that names a registry's image, and the
// service has a proof for it. pinned is REPOSITORY@DIGEST, and proved the node's word that it has just made the
// proof. The result is the reference as that work spells it.
func checkPulledAccess(
	snap *store.Snapshot,
	node *cluster.Node,
	pinned, serviceID string,
	proved bool,
) (ref string, err error) {
	if !snap.Swarm().SharesImages() {
		return "", errNotShared
	}

	want := digestOf(pinned)
	svc, ok := store.Get[*cluster.Service](snap, serviceID)
	if ok && want.Validate() == nil {
		for ref := range imagesOf(snap, node.ID, serviceID) {
			if mayMean(ref, pinned) && (proved || svc.Pulled[ref] == want.String()) {
				return ref, nil
			}
		}
	}

	return "", errdefs.ErrPermissionDenied.WithMessage(
		"no service with a task on this node has proved its access to " + pinned)
}

// mayMean reports whether a registry could resolve ref to pinned.
func mayMean(ref, pinned string) bool {
	sameDigest := digestOf(ref) == "" || digestOf(ref) == digestOf(pinned)
	return sameDigest && !cluster.IsSwarmImage(ref) && cluster.Repository(ref) == cluster.Repository(pinned)
}

// workOf yields the service IDs and specs of a node's unfinished tasks, of those whose data is moving to it, and of
// those whose images it pulls for a rollout.
func workOf(snap *store.Snapshot, nodeID string) iter.Seq2[string, *swarm.TaskSpec] {
	return func(yield func(string, *swarm.TaskSpec) bool) {
		for t := range snap.TasksByNode(nodeID) {
			if !cluster.Terminal(t.Status.State) && !yield(t.ServiceID, &t.Spec) {
				return
			}
		}

		for _, c := range listPreparedChanges(snap, nodeID) {
			if !yield(c.ID, &c.Spec.TaskTemplate) {
				return
			}
		}

		for v := range store.List[*cluster.Volume](snap) {
			if v.Moving == nil || v.Moving.To != nodeID {
				continue
			}

			for _, t := range homes.TasksWith(snap, v.Home, v.Name) {
				svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
				if !ok || !homes.IsLive(t) {
					continue
				}

				svc, _ = svc.InForce()
				if !yield(svc.ID, &svc.Spec.TaskTemplate) {
					return
				}
			}
		}
	}
}

// listPreparedChanges returns the pending changes of services for which a node has been told to pull images.
func listPreparedChanges(snap *store.Snapshot, nodeID string) (changes []*cluster.ServiceChange) {
	for stack := range store.List[*cluster.Stack](snap) {
		if !stack.IsRollingOut() || stack.Rollout.Preparation == nil {
			continue
		}

		isPulled := map[string]bool{} // by service
		for _, pull := range stack.Rollout.Preparation.Pulls {
			if slices.Contains(pull.Nodes, nodeID) {
				isPulled[pull.Service] = true
			}
		}

		for _, c := range stack.Rollout.Changes {
			if c.Spec != nil && isPulled[c.Name] {
				changes = append(changes, c)
			}
		}
	}
	return changes
}

// imagesOf yields the references of the containers' images in a node's work for one service.
func imagesOf(snap *store.Snapshot, nodeID, serviceID string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for id, spec := range workOf(snap, nodeID) {
			if id == serviceID && spec.ContainerSpec != nil && !yield(spec.ContainerSpec.Image) {
				return
			}
		}
	}
}

// recordProof writes a node's proof into the service's Pulled, and drops the entries that nothing names any more.
//
// What a tag means is taken only from managers: other nodes run that image while the registry is down, and a worker
// must not choose it for them.
func recordProof(tx *store.Tx, node *cluster.Node, proof proofRequest) {
	svc, ok := store.Get[*cluster.Service](tx.Snapshot, proof.Service)
	if !ok || !tx.Swarm().SharesImages() || proof.Digest.Validate() != nil {
		return
	}

	pinned := describePulled(cluster.Repository(proof.Ref), proof.Digest).Ref
	for ref := range imagesOf(tx.Snapshot, node.ID, svc.ID) {
		isPinned := digestOf(ref) != ""
		isTrusted := isPinned || node.Spec.Role == swarm.NodeRoleManager
		isMeant := mayMean(ref, pinned) && (isPinned || cluster.ImageName(ref) == cluster.ImageName(proof.Ref))
		if !isTrusted || !isMeant || svc.Pulled[ref] == proof.Digest.String() {
			continue
		}

		changed := svc.Clone().(*cluster.Service)
		changed.Pulled = proofsInUse(tx.Snapshot, svc)
		changed.Pulled[ref] = proof.Digest.String()
		tx.Write(store.PutState(changed))
		return
	}
}

// proofsInUse returns the entries of the service's Pulled that its specs or its tasks name.
func proofsInUse(snap *store.Snapshot, svc *cluster.Service) map[string]string {
	kept := map[string]string{}
	keep := func(spec *swarm.TaskSpec) {
		if c := spec.ContainerSpec; c != nil && svc.Pulled[c.Image] != "" {
			kept[c.Image] = svc.Pulled[c.Image]
		}
	}

	keep(&svc.Spec.TaskTemplate)
	if svc.PreviousSpec != nil {
		keep(&svc.PreviousSpec.TaskTemplate)
	}

	for t := range snap.TasksByService(svc.ID) {
		keep(&t.Spec)
	}

	return kept
}
