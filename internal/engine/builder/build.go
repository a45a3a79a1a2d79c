package builder

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/docker/cli/cli/config/types"
	controlapi "github.com/moby/buildkit/api/services/control"
	buildkit "github.com/moby/buildkit/client"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/identity"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/auth/authprovider"
	"github.com/moby/buildkit/session/secrets/secretsprovider"
	"github.com/moby/buildkit/util/entitlements"
	"github.com/moby/buildkit/util/grpcerrors"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Build implements engine.Builder.
func (b *Builder) Build(
	ctx context.Context,
	archive io.Reader,
	o engine.BuildOptions,
	report io.Writer,
) (string, error) {
	var names []string
	for _, n := range o.Names {
		ref, err := ledger.ParseImageTag(n)
		if err != nil {
			return "", err
		}

		names = append(names, ref.String())
	}

	attrs, err := frontendAttrs(&o, b.hostGateways())
	if err != nil {
		return "", err
	}

	// A build that waits has nothing in BuildKit yet, and so outlasts a crash.
	cacheKey := ""
	if o.Capped != nil {
		cacheKey = contextKey(o.Capped) + sumFolderModes(o.Capped.Context) // before the turn, as it waits for the client
		if err := b.addNamedContexts(ctx, attrs, o.Capped); err != nil {
			return "", err
		}
		if err := b.turn.take(ctx, o.Capped); err != nil {
			return "", err
		}
		defer b.turn.release()
	}

	bk, release, err := b.acquire()
	if err != nil {
		return "", err
	}
	defer release()

	if o.Remote == "" && o.Capped == nil {
		var done func()
		attrs["context"], done = b.contexts.register(archive)
		defer done()
	}

	request := &controlapi.SolveRequest{
		Ref:           identity.NewID(),
		Session:       o.Session,
		Frontend:      "dockerfile.v0",
		FrontendAttrs: attrs,
		Exporters:     exporters(o.Output, names),
		Cache:         &controlapi.CacheOptions{},
	}
	if o.Network == "host" {
		request.Entitlements = []string{string(entitlements.EntitlementNetworkHost)}
	}

	if request.Session == "" {
		s, err := b.startSession(ctx, bk, cacheKey, &o)
		if err != nil {
			return "", err
		}
		defer s.Close()

		request.Session = s.ID()
	}

	if o.Capped != nil {
		return b.solveCapped(ctx, bk, request, &o)
	}

	onStatus, finish, err := newStatusWriter(ctx, o.Trace, report)
	if err != nil {
		return "", err
	}
	defer finish()

	result, err := bk.solve(ctx, request, onStatus)
	if err != nil {
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}

		return "", buildError(err)
	}

	return result.ExporterResponse[exptypes.ExporterImageDigestKey], nil
}

// exporters returns where the result of a build goes: by default, to an image with the given names.
func exporters(output *engine.BuildOutput, names []string) []*controlapi.Exporter {
	if output == nil {
		output = &engine.BuildOutput{Type: buildkit.ExporterImage}
	}
	if output.Type == "cacheonly" {
		return nil
	}

	attrs := map[string]string{}
	maps.Copy(attrs, output.Attrs)
	if len(names) > 0 {
		attrs[string(exptypes.OptKeyName)] = strings.Join(names, ",")
	}

	return []*controlapi.Exporter{{Type: output.Type, Attrs: attrs}}
}

// startSession starts a session that serves the credentials of o, and the secrets and files of a capped build. The
// caller must close it.
func (b *Builder) startSession(
	ctx context.Context,
	bk *instance,
	cacheKey string,
	o *engine.BuildOptions,
) (*session.Session, error) {
	s, err := session.NewSession(ctx, cacheKey)
	if err != nil {
		return nil, err
	}

	auth := authprovider.DockerAuthProviderConfig{AuthConfigProvider: newAuthProvider(o)}
	s.Allow(authprovider.NewDockerAuthProvider(auth))
	if o.Capped != nil {
		s.Allow(secretsprovider.FromMap(o.Capped.Secrets))
		s.Allow(&fileServer{build: o.Capped})
		if len(o.Capped.Contexts) > 0 {
			s.Allow(b.serveResults())
		}
	}

	go func() { _ = s.Run(ctx, bk.dialSession) }() // until Close; a build that misses it fails by itself
	return s, nil
}

// lastStatusTimeout is how long the rest of a build's progress may take to arrive after its end.
const lastStatusTimeout = 3 * time.Second

// solve runs a build, and passes its progress to onStatus until it returns.
func (bk *instance) solve(
	ctx context.Context,
	request *controlapi.SolveRequest,
	onStatus func(*controlapi.StatusResponse),
) (*controlapi.SolveResponse, error) {
	statusCtx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // a canceled build reports its end too
	defer cancel()

	stream, err := bk.client.ControlClient().Status(statusCtx, &controlapi.StatusRequest{Ref: request.Ref})
	if err != nil {
		return nil, bk.explainFailure(ctx, err)
	}

	var watcher sync.WaitGroup
	watcher.Go(func() {
		for status, err := stream.Recv(); err == nil; status, err = stream.Recv() {
			onStatus(status)
		}
	})

	result, err := bk.client.ControlClient().Solve(ctx, request)
	timer := time.AfterFunc(lastStatusTimeout, cancel)
	defer timer.Stop()

	watcher.Wait()
	if err != nil {
		return nil, bk.explainFailure(ctx, err)
	}
	return result, nil
}

// hostGateways returns the addresses that "host-gateway" stands for.
func (b *Builder) hostGateways() []string {
	var list []string
	for _, addr := range ledger.HostGateways(b.cfg.HostGateways, b.cfg.Sandboxes) {
		list = append(list, addr.String())
	}
	return list
}

// buildError strips gRPC's prefix from err and classifies it as Unknown.
func buildError(err error) error {
	return ledger.Errorf(errdefs.ErrUnknown, "%s", grpcerrors.FromGRPC(err))
}

// frontendAttrs translates build options to the attributes of BuildKit's frontend/dockerfile.
func frontendAttrs(o *engine.BuildOptions, hostGateways []string) (map[string]string, error) {
	attrs := map[string]string{"image-resolve-mode": "local"}
	if o.Pull {
		attrs["image-resolve-mode"] = "pull"
	}

	if o.Remote != "" && o.Remote != engine.RemoteSession {
		attrs["context"] = o.Remote
	}

	cacheFrom := strings.Join(o.CacheFrom, ",")
	for key, value := range map[string]string{"filename": o.Dockerfile, "target": o.Target, "cache-from": cacheFrom} {
		if value != "" {
			attrs[key] = value
		}
	}

	if o.Capped != nil && o.Capped.Dockerfile != "" {
		attrs["dockerfilekey"], attrs["filename"] = ownDockerfile, ownDockerfile
	}

	for name, value := range o.Args {
		if value != nil {
			attrs["build-arg:"+name] = *value
		}
	}

	for name, value := range o.Labels {
		attrs["label:"+name] = value
	}

	if o.NoCache {
		attrs["no-cache"] = ""
	}

	if o.Platform != nil {
		attrs["platform"] = platforms.FormatAll(*o.Platform)
	}

	switch o.Network {
	case "", "default", "bridge":
	case "none", "host":
		attrs["force-network-mode"] = o.Network
	default:
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
			"network mode %q not supported by a build: use default, none or host", o.Network)
	}

	if o.ShmSize > 0 {
		attrs["shm-size"] = strconv.FormatInt(o.ShmSize, 10)
	}

	var hosts, limits []string
	for _, h := range o.Hosts {
		name, addr, ok := strings.Cut(h, ":")
		if !ok || name == "" || addr == "" {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "bad format for add-host: %q", h)
		}

		addrs := []string{strings.Trim(addr, "[]")}
		if addr == ledger.HostGatewayName && len(hostGateways) > 0 {
			addrs = hostGateways
		}

		for _, a := range addrs {
			hosts = append(hosts, name+"="+a)
		}
	}

	for _, u := range o.Ulimits {
		if u == nil {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid ulimits: an entry is null; remove it")
		}

		limits = append(limits, fmt.Sprintf("%s=%d:%d", u.Name, u.Soft, u.Hard))
	}

	for key, values := range map[string][]string{"add-hosts": hosts, "ulimit": limits} {
		if len(values) == 0 {
			continue
		}

		var line strings.Builder
		w := csv.NewWriter(&line)
		if err := w.Write(values); err != nil {
			return nil, err
		}

		w.Flush()
		attrs[key] = strings.TrimSpace(line.String())
	}

	return attrs, nil
}

// newAuthProvider serves BuildKit the registry credentials from the build request.
func newAuthProvider(o *engine.BuildOptions) authprovider.AuthConfigProvider {
	return func(
		_ context.Context,
		host string,
		_ []string,
		_ authprovider.ExpireCachedAuthCheck,
	) (types.AuthConfig, error) {
		a := findLogin(o.Auth, host)
		return types.AuthConfig{
			Username:      a.Username,
			Password:      a.Password,
			Auth:          a.Auth,
			ServerAddress: a.ServerAddress,
			IdentityToken: a.IdentityToken,
			RegistryToken: a.RegistryToken,
		}, nil
	}
}

// findLogin returns the login for a registry's host, or an empty one.
func findLogin(logins map[string]registry.AuthConfig, host string) registry.AuthConfig {
	if host == authprovider.DockerHubRegistryHost || host == "docker.io" {
		host = authprovider.DockerHubConfigfileKey
	}

	for _, name := range slices.Sorted(maps.Keys(logins)) {
		if name == host || strings.TrimSuffix(strings.TrimPrefix(name, "https://"), "/") == host {
			return logins[name]
		}
	}

	return registry.AuthConfig{}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}
