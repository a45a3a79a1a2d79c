package team

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/oauth2"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// maxStepBytes has room for a JWT of GitLab, which lists up to 200 groups.
const maxStepBytes = 64 << 10

// clientStep is a step by which a client, and not a browser, gets a bearer or ends it.
type clientStep func(context.Context, *store.Snapshot, shoalapi.BearerRequest) (shoalapi.Bearer, error)

// clientSteps returns the steps by their paths.
func (s *Server) clientSteps() map[string]clientStep {
	return map[string]clientStep{
		shoalapi.PathAuthCI:     s.signInPipeline,
		shoalapi.PathAuthRedeem: s.redeemCode,
		shoalapi.PathAuthRevoke: s.revokeBearer,
	}
}

func (s *Server) serveClientStep(w http.ResponseWriter, r *http.Request, step clientStep) {
	bearer, err := s.runClientStep(w, r, step)
	if err != nil {
		writeError(w, err)
		return
	}

	writeJSON(w, http.StatusOK, bearer)
}

func (s *Server) runClientStep(w http.ResponseWriter, r *http.Request, step clientStep) (shoalapi.Bearer, error) {
	var none shoalapi.Bearer
	if err := s.checkServesAPI(); err != nil {
		return none, err
	}
	if isFromBrowser(r) {
		return none, errBrowser
	}
	if !s.signIns.allow(clientOf(r)) {
		return none, errManySignIns
	}

	var request shoalapi.BearerRequest
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxStepBytes)).Decode(&request); err != nil {
		return none, errdefs.ErrInvalidArgument.WithMessage("the request is too long or not JSON")
	}

	ctx, cancel := context.WithTimeout(r.Context(), signInTimeout)
	defer cancel()

	if s.replica.catchUp(ctx) != nil {
		return none, errUnconfirmed
	}

	snap := s.cfg.Store.Snapshot()
	if snap.Console() == nil {
		return none, errNotServed
	}
	return step(ctx, snap, request)
}

// codeID returns the ID of a one-time code's record. It takes the PKCE challenge to find that, and so its verifier.
func codeID(code, challenge string) string {
	return cluster.HashToken("code " + code + " " + challenge)
}

// confirmLogin returns a one-time code for the `shoal context login` whose challenge is the form's key. The code is a
// record, so the client may redeem it at another manager.
func (s *Server) confirmLogin(_ http.ResponseWriter, r *http.Request, form wire.SignInForm) (any, error) {
	if err := s.checkServesAPI(); err != nil {
		return nil, err
	}
	if !s.signIns.allow(clientOf(r)) {
		return nil, errManySignIns
	}

	browser := s.findSession(r)
	if browser == nil {
		return nil, errSignedOut
	}
	if sum, err := base64.RawURLEncoding.DecodeString(form.Key); err != nil || len(sum) != sha256.Size {
		return nil, errdefs.ErrInvalidArgument.WithMessage("this link is incomplete: copy all of it from the terminal")
	}

	code := rand.Text()
	signIn := cluster.SignIn{Session: cluster.Session{ID: codeID(code, form.Key), Code: true}, From: browser.ID}
	return wire.SignInForm{Key: code}, s.cfg.SignIn(r.Context(), signIn)
}

func (s *Server) redeemCode(
	ctx context.Context,
	snap *store.Snapshot,
	request shoalapi.BearerRequest,
) (shoalapi.Bearer, error) {
	id := codeID(request.Code, oauth2.S256ChallengeFromVerifier(request.Verifier))
	code, ok := store.Get[*cluster.Session](snap, id)
	if !ok || !s.cfg.Store.Now().Before(code.EndsAt) {
		return shoalapi.Bearer{}, errdefs.ErrUnauthenticated.WithMessage(
			"the code is wrong, was used or has expired: run 'shoal context login' again")
	}

	session := cluster.Session{Name: code.Name, Accounts: code.Accounts}
	return s.startBearer(ctx, snap, cluster.SignIn{Session: session, From: id})
}

// startBearer creates the session, and returns its token.
func (s *Server) startBearer(
	ctx context.Context,
	snap *store.Snapshot,
	signIn cluster.SignIn,
) (shoalapi.Bearer, error) {
	token := cluster.NewToken(snap.ConsoleAddresses(), snap.ConsolePin())
	signIn.Session.ID = token.SessionID()
	if err := s.cfg.SignIn(ctx, signIn); err != nil {
		return shoalapi.Bearer{}, err
	}

	return shoalapi.Bearer{
		Token:  token.Text(),
		Name:   signIn.Session.Name,
		Grants: roles.PersonOf(snap, &signIn.Session).Grants,
		EndsAt: time.Now().Add(signIn.Session.Lifetime()),
	}, nil
}

// revokeBearer ends the session of a person's or a job's bearer. One that is gone already is no error.
func (s *Server) revokeBearer(
	ctx context.Context,
	snap *store.Snapshot,
	request shoalapi.BearerRequest,
) (shoalapi.Bearer, error) {
	token, err := cluster.ParseToken(request.Token)
	if err != nil {
		return shoalapi.Bearer{}, errMalformedBearer
	}

	switch session, ok := store.Get[*cluster.Session](snap, token.SessionID()); {
	case !ok || !session.Bearer:
		return shoalapi.Bearer{}, nil
	case session.IsToken():
		return shoalapi.Bearer{}, errdefs.ErrPermissionDenied.WithMessage("an admin ends a token with 'shoal token rm'")
	default:
		return shoalapi.Bearer{}, s.cfg.SignOut(ctx, session.ID)
	}
}
