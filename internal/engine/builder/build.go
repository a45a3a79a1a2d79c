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

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/docker/cli/cli/config/types"
	buildkit "github.com/moby/buildkit/client"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/auth/authprovider"
	"github.com/moby/buildkit/util/entitlements"
	"github.com/moby/buildkit/util/progress/progressui"
	"golang.org/x/sync/errgroup"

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

	attrs, err := frontendAttrs(&o, ledger.HostGateway(b.cfg.Sandboxes))
	if err != nil {
		return "", err
	}

	bk, err := b.ensureStarted()
	if err != nil {
		return "", err
	}

	if o.Remote == "" {
		var done func()
		attrs["context"], done = b.contexts.register(archive)
		defer done()
	}

	auth := authprovider.DockerAuthProviderConfig{AuthConfigProvider: newAuthProvider(&o)}
	opt := buildkit.SolveOpt{
		Frontend:      "dockerfile.v0",
		FrontendAttrs: attrs,
		Exports: []buildkit.ExportEntry{{
			Type:  buildkit.ExporterImage,
			Attrs: map[string]string{string(exptypes.OptKeyName): strings.Join(names, ",")},
		}},
		Session: []session.Attachable{authprovider.NewDockerAuthProvider(auth)},
	}
	for _, from := range o.CacheFrom {
		opt.CacheImports = append(opt.CacheImports, buildkit.CacheOptionsEntry{
			Type:  "registry",
			Attrs: map[string]string{"ref": from},
		})
	}

	if o.Network == "host" {
		opt.AllowedEntitlements = []string{string(entitlements.EntitlementNetworkHost)}
	}

	display, err := progressui.NewDisplay(report, progressui.PlainMode)
	if err != nil {
		return "", err
	}

	var (
		status      = make(chan *buildkit.SolveStatus)
		result      *buildkit.SolveResponse
		g, groupCtx = errgroup.WithContext(ctx)
	)
	g.Go(func() (err error) {
		result, err = bk.client.Solve(groupCtx, nil, opt, status)
		return err
	})
	g.Go(func() error {
		_, err := display.UpdateFrom(context.WithoutCancel(ctx), status) // until Solve closes it
		return err
	})

	if err := g.Wait(); err != nil {
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}

		return "", buildError(err)
	}

	return result.ExporterResponse[exptypes.ExporterImageDigestKey], nil
}

// buildError strips BuildKit's prefix from err and classifies it as Unknown.
func buildError(err error) error {
	text := strings.TrimPrefix(err.Error(), "failed to solve: ")
	return ledger.Errorf(errdefs.ErrUnknown, "%s", text)
}

// frontendAttrs translates build options to the attributes of BuildKit's frontend/dockerfile.
func frontendAttrs(o *engine.BuildOptions, hostGateway string) (map[string]string, error) {
	attrs := map[string]string{"image-resolve-mode": "local"}
	if o.Pull {
		attrs["image-resolve-mode"] = "pull"
	}

	for key, value := range map[string]string{"context": o.Remote, "filename": o.Dockerfile, "target": o.Target} {
		if value != "" {
			attrs[key] = value
		}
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

		if addr == ledger.HostGatewayName && hostGateway != "" {
			addr = hostGateway
		}

		hosts = append(hosts, name+"="+strings.Trim(addr, "[]"))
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
		if host == authprovider.DockerHubRegistryHost {
			host = authprovider.DockerHubConfigfileKey
		}

		for _, name := range slices.Sorted(maps.Keys(o.Auth)) {
			a := o.Auth[name]
			if name == host || strings.TrimSuffix(strings.TrimPrefix(name, "https://"), "/") == host {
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

		return types.AuthConfig{}, nil
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}
