package overlay

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// restoreOverlays registers and saves the missing overlay networks of which sb's endpoints have a copy.
func (set *sandboxSet) restoreOverlays(sb *sandbox) {
	for _, ep := range sb.Endpoints {
		_, err := set.networks.Find(ep.NetworkID)
		if err == nil || ep.Overlay == nil || ep.Overlay.ID != ep.NetworkID || !validID.MatchString(ep.NetworkID) {
			continue
		}

		set.networks.PutOverlay(*ep.Overlay)
		if err := networkFormat.Write(set.networkFile(ep.NetworkID), ep.Overlay); err != nil {
			set.cfg.Log.Warn("cannot save a restored network", "network", ep.Overlay.Name, "error", err)
		}
	}
}

// reportNetworkDamage reports the errors of unusable network files, given by network ID. Call it after the sandboxes
// are loaded.
func (set *sandboxSet) reportNetworkDamage(damage map[string]error) {
	for _, id := range slices.Sorted(maps.Keys(damage)) {
		if n, err := set.networks.Find(id); err == nil && n.ID == id && n.IsOverlay() {
			set.cfg.OnDamage.Report(damage[id], "its network was restored from a container's record", "")
			continue
		}

		set.cfg.OnDamage.Report(damage[id], "its network is missing until it is created again",
			"rm "+set.networkFile(id))
	}
}

// dropLostEndpoints removes and reports the endpoints whose network is missing, so that sb keeps its others.
func (set *sandboxSet) dropLostEndpoints(sb *sandbox) {
	sb.Endpoints = slices.DeleteFunc(sb.Endpoints, func(ep *endpoint) bool {
		_, err := set.networks.Find(ep.NetworkID)
		if err != nil {
			sb.Incomplete = true
			cause := fmt.Errorf("%s is out of date: %w", set.file(sb.ID), err)
			set.cfg.OnDamage.Report(cause, "its container has lost its address on that network", "")
		}

		return err != nil
	})
}

// discardSandbox deletes an unusable sandbox file. If the namespace exists, it keeps a sandbox without endpoints
// instead, so that Check names it and Detach removes it.
func (set *sandboxSet) discardSandbox(id string) {
	_ = os.Remove(set.file(id))

	sb := &sandbox{ID: id, Incomplete: true, dnsFlowsStale: true}
	if !netns.Exists(set.netnsPath(sb)) {
		return
	}

	set.byID[id] = sb
	if err := sandboxFormat.Write(set.file(id), sb); err != nil {
		set.cfg.Log.Warn("cannot replace a damaged network file", "container", id, "error", err)
	}
}

// bridgePortName matches the names that allocateEndpoint gives to veths.
var bridgePortName = regexp.MustCompile(`^shoal-[0-9a-f]{8}$`)

// removeLostPorts deletes the veths of lost endpoints from the bridges and segments, because their addresses are no
// longer reserved. Call it before any Attach.
func (set *sandboxSet) removeLostPorts() error {
	if len(set.incompleteFindings()) == 0 {
		return nil
	}

	known := map[string]bool{}
	for _, sb := range set.all() {
		for _, ep := range sb.Endpoints {
			known[ep.BridgePort] = true
		}
	}

	var errs []error
	for _, n := range set.bridgeNetworks() {
		errs = append(errs, removeUnknownPorts(set.nl, n.BridgeName(), known))
	}

	for _, seg := range set.segments.all() {
		errs = append(errs, removeUnknownPorts(seg.nl, segmentBridge, known))
	}

	return errors.Join(errs...)
}

// removeUnknownPorts deletes the containers' veths on a bridge, except those whose names are known.
func removeUnknownPorts(nl *netns.Handle, bridgeName string, known map[string]bool) error {
	bridge, err := nl.LinkByName(bridgeName)
	if isLinkNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("bridge %s: %w", bridgeName, err)
	}

	links, err := nl.LinkList()
	if err != nil {
		return fmt.Errorf("list interfaces: %w", err)
	}

	for _, l := range links {
		name := l.Attrs().Name
		if l.Attrs().MasterIndex != bridge.Attrs().Index || !bridgePortName.MatchString(name) || known[name] {
			continue
		}

		if err := nl.LinkDel(l); err != nil && !isGone(err) {
			return fmt.Errorf("remove interface %s: %w", name, err)
		}
	}

	return nil
}

// incompleteFindings names the containers that have lost an endpoint and were not attached again.
func (set *sandboxSet) incompleteFindings() (found []network.Finding) {
	set.mu.Lock()
	defer set.mu.Unlock()

	for _, id := range slices.Sorted(maps.Keys(set.byID)) {
		if set.byID[id].Incomplete {
			what := fmt.Sprintf("container %s: a damaged file has cost it an address; restart it", id)
			found = append(found, network.Finding{What: what})
		}
	}

	return found
}
