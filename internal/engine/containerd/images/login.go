package images

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine/ledger"
)

// loginTime bounds a login, as Docker does.
const loginTime = 15 * time.Second

// Login implements engine.Registries.
func (e *Service) Login(ctx context.Context, auth *registry.AuthConfig) (string, error) {
	host, err := loginHost(auth.ServerAddress)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, loginTime)
	defer cancel()
	token := ""
	h, err := e.registries.own(host, auth, func(_ context.Context, t string, _ *http.Request) { token = t })
	if err != nil {
		return "", err
	}

	at := h.Scheme + "://" + h.Host + h.Path + "/"
	resp, err := e.registries.do(ctx, h, "/")
	if err != nil {
		if ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
			return "", context.Cause(ctx)
		}

		if refused(err) {
			why, _ := registrySays(err)
			if why == "" {
				why = err.Error()
			}

			return "", ledger.Errorf(errdefs.ErrUnauthenticated, "Get %q: unauthorized: %s", at, why)
		}

		return "", ledger.Errorf(errdefs.ErrUnavailable, "%s", err)
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		class := error(errdefs.ErrUnavailable)
		if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
			class = errdefs.ErrUnauthenticated
		}

		return "", ledger.Errorf(class, "login attempt to %s failed with status: %d %s", at, resp.StatusCode, http.StatusText(resp.StatusCode))
	}

	return token, nil
}

// loginHost is the registry that a server address, as clients keep it, means.
func loginHost(address string) (string, error) {
	if address == "" {
		return dockerIO, nil
	}

	if !strings.HasPrefix(address, "https://") && !strings.HasPrefix(address, "http://") {
		address = "https://" + address
	}

	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return "", ledger.Errorf(errdefs.ErrInvalidArgument, "unable to parse server address: %q", address)
	}

	switch u.Host {
	case "index.docker.io", "registry-1.docker.io", dockerIO:
		return dockerIO, nil
	}

	return u.Host, nil
}
