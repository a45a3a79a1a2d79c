package httpapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/storage"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

func (a *api) containerRoutes() []route {
	with := a.withContainers
	return []route{
		get("/containers/json", with(a.listContainers)),
		post("/containers/create", with(a.createContainer)).onThisNode(),
		get("/containers/{name*}/json", with(a.inspectContainer)),
		get("/containers/{name*}/logs", with(a.containerLogs)).noTimeout(),
		post("/containers/{name*}/start", with(a.startContainer)).onThisNode().noContent(),
		post("/containers/{name*}/stop", with(a.stopContainer)).onThisNode().noTimeout().noContent(),
		post("/containers/{name*}/restart", with(a.restartContainer)).onThisNode().noTimeout().noContent(),
		post("/containers/{name*}/kill", with(a.killContainer)).onThisNode().noContent(),
		post("/containers/{name*}/wait", with(a.waitContainer)).onThisNode().noTimeout().endsWithClient(),
		get("/containers/{name*}/top", with(a.topContainer)),
		get("/containers/{name*}/stats", with(a.containerStats)).noTimeout(),
		post("/containers/{name*}/update", with(a.updateContainer)).onThisNode(),
		post("/containers/{name*}/rename", with(a.renameContainer)).onThisNode().noContent(),
		post("/containers/{name*}/pause", with(serveActionFor(a.Containers, Containers.Pause))).
			onThisNode().noContent(),
		post("/containers/{name*}/unpause", with(serveActionFor(a.Containers, Containers.Unpause))).
			onThisNode().noContent(),
		post("/containers/prune", with(a.pruneContainers)).onThisNode(),
		del("/containers/{name*}", with(a.removeContainer)).onThisNode().noContent(),
	}
}

func (a *api) listContainers(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	o := engine.ListOptions{All: c.queryBool("all"), Size: c.queryBool("size"), Filters: filters}
	for _, old := range []string{"since", "before"} { // these were query parameters before API 1.23
		if v := c.query.Get(old); v != "" {
			if o.Filters == nil {
				o.Filters = map[string][]string{}
			}

			o.Filters[old] = []string{v}
		}
	}

	if v := c.query.Get("limit"); v != "" {
		o.Limit, err = strconv.Atoi(v)
		if err != nil {
			return invalidArgument("invalid value for limit: %s", v)
		}

		o.Limit = max(o.Limit, 0) // -1 is Docker's "no limit"
	}

	cs, err := a.Containers.List(c.Context(), o)
	if err != nil {
		return err
	}

	return c.writeJSONList(a.summaries.encodeAll(cs))
}

func (a *api) createContainer(c *call) error {
	if err := c.checkJSONContentType(); err != nil {
		return err
	}
	if c.Body == nil {
		return invalidArgument("invalid JSON: got EOF while reading request body")
	}

	var body createRequest
	if err := c.decodeBody(&body); err != nil {
		return err
	}

	if h := body.HostConfig; h != nil && len(h.Capabilities) > 0 && c.version.Minor == 40 {
		return invalidArgument("HostConfig.Capabilities is not supported: use CapAdd and CapDrop instead")
	}

	r := body.normalize()
	if r.Config == nil {
		return invalidArgument("config cannot be empty in order to create a container")
	}

	if r.HostConfig == nil {
		r.HostConfig = &container.HostConfig{}
	}

	if m := r.HostConfig.NetworkMode; m == "" || m.IsDefault() {
		r.HostConfig.NetworkMode = network.NetworkBridge
	}

	if r.HostConfig.IpcMode == "" && !c.versionAtLeast(40) {
		r.HostConfig.IpcMode = container.IPCModeShareable
	}

	var networks map[string]*network.EndpointSettings
	if r.NetworkingConfig != nil {
		networks = r.NetworkingConfig.EndpointsConfig
	}

	if r.NetworkDisabled {
		r.HostConfig.NetworkMode = network.NetworkNone
		networks = nil
	}

	if len(body.MacAddress) > 0 && r.HostConfig.NetworkMode.IsPrivate() && !r.HostConfig.NetworkMode.IsNone() {
		var err error
		networks, err = withMAC(networks, string(r.HostConfig.NetworkMode), body.MacAddress)
		if err != nil {
			return err
		}
	}

	if !c.versionAtLeast(44) && len(networks) > 1 { // older clients connect further networks after the create
		return invalidArgument("Container cannot be connected to network endpoints: %s",
			strings.Join(slices.Sorted(maps.Keys(networks)), ", "))
	}

	if err := a.checkFirewallLabels(c.Context(), r.Config); err != nil {
		return err
	}

	volumeWarnings, err := a.checkVolumeHomes(c.Context(), r.HostConfig)
	if err != nil {
		return err
	}

	id, warnings, err := a.Containers.Create(c.Context(), engine.Spec{
		Name:       strings.TrimPrefix(c.query.Get("name"), "/"),
		Platform:   c.query.Get("platform"),
		Config:     r.Config,
		HostConfig: r.HostConfig,
		Networks:   networks,
	})
	if err != nil {
		return err
	}

	warnings = append(warnings, volumeWarnings...)
	return c.writeJSON(http.StatusCreated, container.CreateResponse{ID: id, Warnings: nonNil(warnings)})
}

// checkFirewallLabels refuses an allowlist or an egress list, with which a standalone container would start open. The
// image's own labels pass: the user cannot remove them, and a tool that recreates a container sends them along.
func (a *api) checkFirewallLabels(ctx context.Context, config *container.Config) error {
	for _, r := range cluster.FindFirewallLabels(config.Labels) {
		if a.Images != nil {
			img, err := a.Images.InspectImage(ctx, config.Image, nil)
			if err != nil {
				return err
			}
			if img.Config != nil && hasLabel(img.Config.Labels, r.Key, config.Labels[r.Key]) {
				continue
			}
		}

		advice := "publish its ports on 127.0.0.1"
		if r.Meant == cluster.LabelEgress {
			advice = "use a network created with --internal"
		}
		return invalidArgument("label %.80q would close nothing on a standalone container: "+
			"remove it and %s, or put %s on a service", r.Key, advice, r.Meant)
	}
	return nil
}

func hasLabel(labels map[string]string, key, value string) bool {
	got, ok := labels[key]
	return ok && got == value
}

// withMAC returns a copy of networks with the MAC address set on the named one or, if networks replace the default
// bridge, on the first of them.
func withMAC(
	networks map[string]*network.EndpointSettings,
	name string,
	mac network.HardwareAddr,
) (map[string]*network.EndpointSettings, error) {
	out := maps.Clone(networks)
	if out == nil {
		out = map[string]*network.EndpointSettings{}
	}

	if _, listed := out[name]; name == network.NetworkBridge && !listed && len(out) > 0 {
		name = slices.Min(slices.Collect(maps.Keys(out)))
	}

	s := &network.EndpointSettings{}
	if out[name] != nil {
		s = out[name].Copy()
	}

	if len(s.MacAddress) > 0 && !slices.Equal(s.MacAddress, mac) {
		return nil, invalidArgument(
			"the container-wide MAC address must match the endpoint-specific MAC address for the main network, " +
				"or be left empty")
	}

	s.MacAddress = mac
	out[name] = s
	return out, nil
}

func (a *api) inspectContainer(c *call) error {
	support := c.toolSupport()
	if support != nil {
		support.AwaitStart(c.Context(), c.pathParam)
	}

	r, err := a.Containers.Inspect(c.Context(), c.pathParam)
	if err != nil {
		return err
	}

	if support != nil {
		r.Driver, r.GraphDriver, r.Storage = dockerDriver, &storage.DriverData{Name: dockerDriver}, nil
	}

	if c.queryBool("size") {
		rw, rootFS, err := a.Containers.Size(c.Context(), r.ID)
		if err != nil {
			return err
		}

		r.SizeRw = &rw
		r.SizeRootFs = &rootFS
	}

	// Old clients expect the short ID among the aliases when they check a container's connections.
	if !c.versionAtLeast(45) && r.NetworkSettings != nil {
		for name, e := range r.NetworkSettings.Networks {
			short := r.ID[:min(12, len(r.ID))]
			if container.NetworkMode(name).IsUserDefined() && !slices.Contains(e.Aliases, short) {
				e.Aliases = append(slices.Clip(e.Aliases), short)
			}
		}
	}

	return c.writeJSON(http.StatusOK, r)
}

func (a *api) startContainer(c *call) error {
	// Configuration belongs in the create request. Like Docker, allow only a body as short as "{}" or "null". A
	// length of -1 means unknown.
	if c.ContentLength > 7 || c.ContentLength == -1 {
		return invalidArgument(
			"starting container with non-empty request body was deprecated since API v1.22 and removed in v1.24")
	}
	if c.query.Get("checkpoint") != "" {
		return notImplemented(
			"starting a container from a checkpoint is not supported: it is not implemented by Shoal yet")
	}

	r, err := a.Containers.Inspect(c.Context(), c.pathParam)
	if err != nil {
		return err
	}

	if r.State != nil && r.State.Running && !r.State.Paused { // Start rejects a paused container
		c.w.WriteHeader(http.StatusNotModified)
		return nil
	}

	return a.Containers.Start(c.Context(), c.pathParam)
}

// stopOptions parses the parameters signal and t, the seconds until SIGKILL. A negative t waits forever.
func (c *call) stopOptions() (engine.StopOptions, error) {
	var o engine.StopOptions
	if c.versionAtLeast(42) {
		o.Signal = c.query.Get("signal")
	}

	if v := c.query.Get("t"); v != "" {
		n, err := strconv.Atoi(v)
		if err != nil {
			return o, invalidArgument("invalid value for t: %s", v)
		}

		d := time.Duration(n) * time.Second
		o.Timeout = &d
	}

	return o, nil
}

func (a *api) stopContainer(c *call) error {
	o, err := c.stopOptions()
	if err != nil {
		return err
	}

	r, err := a.Containers.Inspect(c.Context(), c.pathParam)
	if err != nil {
		return err
	}

	if r.State != nil && !r.State.Running && r.State.Status != container.StateRestarting {
		c.w.WriteHeader(http.StatusNotModified)
		return nil
	}

	return a.Containers.Stop(c.Context(), c.pathParam, o)
}

func (a *api) restartContainer(c *call) error {
	o, err := c.stopOptions()
	if err != nil {
		return err
	}
	return a.Containers.Restart(c.Context(), c.pathParam, o)
}

func (a *api) killContainer(c *call) error {
	if err := a.Containers.Kill(c.Context(), c.pathParam, c.query.Get("signal")); err != nil {
		if strings.HasPrefix(err.Error(), "cannot kill container") {
			return err
		}
		return fmt.Errorf("cannot kill container: %s: %w", c.pathParam, err)
	}
	return nil
}

func (a *api) removeContainer(c *call) error {
	remove := a.Containers.Remove
	switch {
	case c.queryBool("link"):
		remove = func(ctx context.Context, link string, _ bool) error { return a.Containers.Unlink(ctx, link) }
	case c.queryBool("v"):
		remove = a.Containers.Purge
	}

	return remove(c.Context(), c.pathParam, c.queryBool("force"))
}

func (a *api) waitContainer(c *call) error {
	condition := container.WaitConditionNotRunning
	if v := container.WaitCondition(c.query.Get("condition")); v != "" && c.versionAtLeast(30) {
		switch v {
		case container.WaitConditionNotRunning, container.WaitConditionNextExit, container.WaitConditionRemoved:
			condition = v
		default:
			return invalidArgument("invalid condition: %q", string(v))
		}
	}

	ch, err := a.Containers.Wait(c.Context(), c.pathParam, condition)
	if err != nil {
		return err
	}

	c.w.Header().Set("Content-Type", "application/json")
	if c.versionAtLeast(30) {
		c.w.Flush() // `docker run` starts the container once it has the headers
	}

	var res engine.WaitResult
	select {
	case r, ok := <-ch:
		if !ok {
			r.Err = errors.New("the wait ended before the container did")
		}

		res = r
	case <-c.Context().Done():
		return nil
	}

	out := container.WaitResponse{StatusCode: int64(res.ExitCode)}
	if res.Err != nil {
		if c.w.status == 0 && errdefs.IsNotFound(res.Err) {
			return res.Err
		}

		out.Error = &container.WaitExitError{Message: res.Err.Error()}
	}

	b, err := c.encodeJSON(out)
	if err != nil {
		return err
	}

	_, _ = c.w.Write(b)
	return nil
}
