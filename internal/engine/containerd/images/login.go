package images

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine/ledger"
)

// loginTimeout bounds a login. The value is Docker's.
const loginTimeout = 15 * time.Second

// Login implements engine.Registries.
func (s *Service) Login(ctx context.Context, auth *registry.AuthConfig) (string, error) {
	host, err := loginHost(auth.ServerAddress)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	h, err := s.registries.originHost(host)
	if err != nil {
		return "", err
	}

	token := ""
	keepToken := func(_ context.Context, t string, _ *http.Request) { token = t }
	setAuthorizer(&h, auth, docker.WithFetchRefreshToken(keepToken))

	endpoint := h.Scheme + "://" + h.Host + h.Path + "/"
	resp, err := s.registries.get(ctx, h, "/")
	if err != nil {
		if ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
			return "", context.Cause(ctx)
		}

		if isAuthError(err) {
			reason, _ := parseRegistryError(err)
			if reason == "" {
				reason = err.Error()
			}

			return "", ledger.Errorf(errdefs.ErrUnauthenticated, "Get %q: unauthorized: %s", endpoint, reason)
		}

		return "", ledger.Errorf(errdefs.ErrUnavailable, "%s", err)
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		class := error(errdefs.ErrUnavailable)
		if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
			class = errdefs.ErrUnauthenticated
		}

		return "", ledger.Errorf(class,
			"login attempt to %s failed with status: %d %s",
			endpoint, resp.StatusCode, http.StatusText(resp.StatusCode))
	}

	return token, nil
}

// loginHost returns the registry host for a server address as clients store it.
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

	return canonicalHost(u.Host), nil
}
