package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/registryauth"
)

// pullError translates a pull failure into Docker's error.
func pullError(name reference.Named, want *ocispec.Platform, err error) error {
	ref := reference.FamiliarString(name)
	text := err.Error()
	switch {
	case errors.Is(err, errSchema1),
		strings.Contains(text, c8dimages.MediaTypeDockerSchema1Manifest): // how containerd reads text/plain
		return ledger.Errorf(errdefs.ErrInvalidArgument, "cannot pull %s: %s", ref, errSchema1)
	case errors.Is(err, errStalled):
		return ledger.Errorf(errdefs.ErrUnavailable, "cannot pull %s: %s", ref, text)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	case errdefs.IsNotFound(err) && strings.Contains(text, "platform"):
		p := platforms.DefaultString()
		if want != nil {
			p = platforms.FormatAll(*want)
		}

		return ledger.Errorf(errdefs.ErrNotFound,
			"no matching manifest for %s in the manifest list entries: %s", p, text)
	case isAuthError(err):
		reason, _ := parseRegistryError(err)
		return &registryauth.Refusal{Reason: reason, Err: ledger.Errorf(errdefs.ErrNotFound,
			"pull access denied for %s, repository does not exist or may require 'docker login': %s",
			reference.FamiliarName(name), text)}
	}

	// containerd names the request's URL twice, and the status last. What follows it says when to try again.
	if status, ok := errors.AsType[remoteerrors.ErrUnexpectedStatus](err); ok && isTransientStatus(status.StatusCode) {
		_, advice, _ := strings.Cut(text, status.Error())
		text = "the registry answered " + status.Status + advice
		if status.StatusCode == http.StatusTooManyRequests {
			text += "; signed-in users may get more pulls: run 'shoal registry login " + reference.Domain(name) + "'"
		}
	}

	if regErr := registryError(err); regErr != nil {
		if !errdefs.IsUnknown(regErr) {
			return regErr
		}

		text = regErr.Error()
	}

	if errdefs.IsNotFound(err) {
		return ledger.Errorf(engine.ErrNoManifest, "manifest for %s not found: manifest unknown", ref)
	}

	return ledger.Errorf(errdefs.ErrUnavailable, "cannot pull %s: %s", ref, text)
}

// swarmPullError returns the failure of a pull from the swarm, without containerd's words around that of the peers.
func swarmPullError(name reference.Named, err error) error {
	if ofPeers, ok := errors.AsType[noPeerError](err); ok {
		return ofPeers.error
	}
	return fmt.Errorf("cannot pull %s: %w", name, err)
}

// pushError translates a push failure into Docker's error.
func pushError(name reference.Named, err error) error {
	switch {
	case errors.Is(err, errStalled):
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	case isAuthError(err):
		const prefix = "push access denied, repository does not exist or may require authorization: "
		return ledger.Errorf(errdefs.ErrUnauthenticated, "%s%s", prefix, strings.TrimPrefix(err.Error(), prefix))
	default:
		if regErr := registryError(err); regErr != nil {
			return regErr
		}
	}

	return ledger.Errorf(errdefs.ErrUnavailable, "cannot push %s: %s", reference.FamiliarString(name), err)
}

// isAuthError reports whether a registry rejected the credentials or requires some.
func isAuthError(err error) bool {
	var status remoteerrors.ErrUnexpectedStatus
	if errors.As(err, &status) &&
		(status.StatusCode == http.StatusUnauthorized || status.StatusCode == http.StatusForbidden) {
		return true
	}

	return errors.Is(err, docker.ErrInvalidAuthorization) ||
		errdefs.IsUnauthorized(err) ||
		errdefs.IsPermissionDenied(err) ||
		strings.Contains(err.Error(), "401 Unauthorized")
}

// registryError returns the distribution-spec error response contained in err, or nil if there is none.
func registryError(err error) error {
	text, class := parseRegistryError(err)
	if text == "" {
		return nil
	}
	return ledger.Errorf(class, "error from registry: %s", text)
}

// parseRegistryError extracts the text and errdefs class of an error response from a registry or its token server.
func parseRegistryError(err error) (text string, class error) {
	var list docker.Errors
	if !errors.As(err, &list) {
		var status remoteerrors.ErrUnexpectedStatus
		var one docker.Error
		switch {
		case errors.As(err, &status):
			if json.Unmarshal(status.Body, &list) != nil {
				return "", nil
			}
		case errors.As(err, &one):
			list = docker.Errors{one}
		}
	}

	var messages []string
	class = errdefs.ErrUnknown
	for _, entry := range list {
		var d docker.Error
		if !errors.As(entry, &d) {
			messages = append(messages, entry.Error())
			continue
		}

		message := d.Message
		if message == "" {
			message = d.Code.Message()
		}

		if detail, ok := d.Detail.(string); ok {
			message += " - " + detail
		}

		messages = append(messages, message)
		switch d.Code {
		case docker.ErrorCodeUnsupported:
			class = errdefs.ErrNotImplemented
		case docker.ErrorCodeUnauthorized:
			class = errdefs.ErrUnauthenticated
		case docker.ErrorCodeDenied:
			class = errdefs.ErrPermissionDenied
		case docker.ErrorCodeUnavailable:
			class = errdefs.ErrUnavailable
		case docker.ErrorCodeTooManyRequests:
			class = errdefs.ErrResourceExhausted
		}
	}

	return strings.Join(slices.Compact(messages), "\n"), class
}
