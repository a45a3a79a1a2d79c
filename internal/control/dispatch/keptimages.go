package dispatch

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

// imageView is the swarm's images in a view. A list keeps its pointer while it is unchanged.
type imageView struct {
	records []*cluster.Image
	copies  []int // of each record, on nodes that are up
	sought  *protocol.KeptImages
	byNode  map[string]*protocol.KeptImages // includes sought, which is all that other nodes get
}

// nextImages derives the nodes' images from snap.
func nextImages(old imageView, snap *store.Snapshot) imageView {
	next := imageView{records: slices.Collect(store.List[*cluster.Image](snap))}
	for _, img := range next.records {
		copies := len(snap.ReadyHolders(img))
		if snap.IsSought(img) {
			copies = -1
		}
		next.copies = append(next.copies, copies)
	}
	if slices.Equal(next.records, old.records) && slices.Equal(next.copies, old.copies) {
		return old
	}

	var sought []protocol.KeptImage
	kept := map[string][]protocol.KeptImage{}
	for i, img := range next.records {
		base := protocol.KeptImage{
			Ref:   img.Ref(),
			Root:  img.Root,
			Index: img.Index,
			Parts: img.Parts,
		}
		if next.copies[i] < 0 {
			sought = append(sought, base)
		}

		for _, node := range img.Nodes() {
			own := base
			own.Keep, own.Held = true, slices.Contains(img.Holders, node)
			if !own.Held {
				own.Sources, own.Failed = max(next.copies[i], 0), img.Failures[node] != ""
			}
			kept[node] = append(kept[node], own)
		}
	}

	next.sought = listImages(old.sought, sought)
	next.byNode = map[string]*protocol.KeptImages{}
	for node, own := range kept {
		next.byNode[node] = listImages(old.byNode[node], slices.Concat(own, sought))
	}

	return next
}

// listImages returns the list with the first entry of each image. That is old if they are equal, and nil for none.
func listImages(old *protocol.KeptImages, all []protocol.KeptImage) *protocol.KeptImages {
	byID := func(a, b protocol.KeptImage) int { return strings.Compare(a.Root.Digest, b.Root.Digest) }
	slices.SortStableFunc(all, byID)
	all = slices.CompactFunc(all, func(a, b protocol.KeptImage) bool { return byID(a, b) == 0 })

	switch {
	case len(all) == 0:
		return nil
	case old != nil && reflect.DeepEqual(old.All, all):
		return old
	}
	return &protocol.KeptImages{All: all}
}

func (v imageView) of(node string) *protocol.KeptImages { return cmp.Or(v.byNode[node], v.sought) }

// addImageChange adds any change of the node's images to f and marks it as sent.
func (sess *session) addImageChange(v *view, f *protocol.Frame) {
	if list := v.images.of(sess.node); list != sess.images {
		f.Images = cmp.Or(list, &protocol.KeptImages{})
		sess.images = list
	}
}

// notifyImagesLocked wakes the sessions of the nodes whose images have changed. The caller must hold s.mu.
func (s *Server) notifyImagesLocked(old, next imageView) {
	nodes := slices.Concat(slices.Collect(maps.Keys(old.byNode)), slices.Collect(maps.Keys(next.byNode)))
	if old.sought != next.sought {
		nodes = slices.Collect(maps.Keys(s.sessions))
	}

	for _, node := range nodes {
		if sess := s.sessions[node]; sess != nil && old.of(node) != next.of(node) {
			sess.notify()
		}
	}
}

// planImageReports returns the changes of holders and failures that a batch reports. A node that is no keeper counts
// only while the image is sought, so that a record's holders stay few.
func planImageReports(snap *store.Snapshot, batch []*report) []store.Change {
	changed := map[string]*cluster.Image{}
	for _, r := range batch {
		for id, whole := range r.Images {
			stored, ok := store.Get[*cluster.Image](snap, id)
			if !ok {
				continue
			}

			img := cmp.Or(changed[id], stored)
			isAsked := slices.Contains(img.Nodes(), r.NodeID) || snap.IsSought(img)
			if !isAsked || whole == slices.Contains(img.Holders, r.NodeID) {
				continue
			}

			img = cluster.ShallowCopy(img)
			img.Holders = slices.DeleteFunc(slices.Clone(img.Holders), func(id string) bool { return id == r.NodeID })
			if whole {
				img.Holders = append(img.Holders, r.NodeID)
				slices.Sort(img.Holders)
			}
			changed[id] = img
		}

		for id, reason := range r.ImageFailures {
			stored, _ := store.Get[*cluster.Image](snap, id)
			if img := cmp.Or(changed[id], stored); img != nil && reason != "" && isNewFailure(snap, img, r.NodeID) {
				img = cluster.ShallowCopy(img)
				img.Failures = maps.Collect(maps.All(img.Failures))
				img.Failures[r.NodeID] = cluster.AlertText(reason)
				changed[id] = img
			}
		}
	}

	var changes []store.Change
	for _, id := range slices.Sorted(maps.Keys(changed)) {
		// Only the state part is written, so the rest need not travel through the log.
		state := &cluster.Image{ID: id, StateVersion: changed[id].StateVersion}
		state.MergeState(changed[id])
		changes = append(changes, store.PutState(state))
	}
	return changes
}

// isNewFailure reports whether a node's failure to fetch an image belongs in the record. Only a keeper's first does,
// and none while there is no source, which is not the keeper's fault.
func isNewFailure(snap *store.Snapshot, img *cluster.Image, node string) bool {
	lacksCopy := slices.Contains(img.Keepers, node) && !slices.Contains(img.Holders, node)
	return lacksCopy && img.Failures[node] == "" && !snap.IsSought(img)
}
