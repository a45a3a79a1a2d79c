package team

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errhttp"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	signInTimeout = 30 * time.Second
	maxFormBytes  = 16 << 10
)

var errNotServed = errdefs.ErrUnavailable.WithMessage("the console is off: run 'shoal console serve'")

func (s *Server) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /auth/options", signInStep(s.describeSignIn))
	mux.Handle("POST /auth/password", signInStep(s.signInByPassword))
	mux.Handle("POST /auth/invitation", signInStep(s.describeInvitation))
	mux.Handle("POST /auth/accept", signInStep(s.acceptInvitation))
	mux.Handle("POST /auth/logout", signInStep(s.signOut))
	mux.Handle("GET /auth/oidc", s.providerStep(s.startFlow))
	mux.Handle("GET "+cluster.CallbackPath, s.providerStep(s.finishFlow))
	mux.HandleFunc("/api/", s.serveSignedIn)
	mux.Handle("/", s.cfg.Console)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := s.checkOrigin(r); err != nil {
			writeError(w, err)
			return
		}

		w.Header().Set("Strict-Transport-Security", "max-age=31536000")
		mux.ServeHTTP(w, r)
	})
}

// checkOrigin refuses other host names, and lets other origins only link to the page. [http.CrossOriginProtection]
// would not do, because it passes every GET and the shell is one.
func (s *Server) checkOrigin(r *http.Request) error {
	settings := s.cfg.Store.Snapshot().Console()
	if settings == nil {
		return errNotServed
	}
	if host := (&url.URL{Host: r.Host}).Hostname(); !strings.EqualFold(host, settings.Spec.Host) {
		return errdefs.ErrPermissionDenied.WithMessage("this console is at " + settings.Spec.Origin())
	}
	if r.Method == http.MethodGet && !strings.HasPrefix(r.URL.Path, "/api/") {
		return nil
	}

	site, origin := r.Header.Get("Sec-Fetch-Site"), r.Header.Get("Origin")
	if site != "" && site != "same-origin" && site != "none" || origin != "" && origin != "https://"+r.Host {
		return errdefs.ErrPermissionDenied.WithMessage("only the console's own page may send this request")
	}
	return nil
}

// signInStep is a handler that responds with JSON, and may set cookies. The form is empty for a GET.
type signInStep func(http.ResponseWriter, *http.Request, wire.SignInForm) (any, error)

func (step signInStep) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var form wire.SignInForm
	if r.Method == http.MethodPost {
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxFormBytes)).Decode(&form); err != nil {
			writeError(w, errdefs.ErrInvalidArgument.WithMessage("the form is too long or not JSON"))
			return
		}
	}

	ctx, cancel := context.WithTimeout(r.Context(), signInTimeout)
	defer cancel()

	response, err := step(w, r.WithContext(ctx), form)
	if err != nil {
		writeError(w, err)
		return
	}

	writeJSON(w, http.StatusOK, response)
}

func (s *Server) describeSignIn(w http.ResponseWriter, r *http.Request, _ wire.SignInForm) (any, error) {
	options := wire.SignInOptions{Refusal: takeCookie(w, r, refusalCookie)}
	snap := s.cfg.Store.Snapshot()
	for a := range store.List[*cluster.Account](snap) {
		options.Password = options.Password || a.IsUser()
	}

	if c := snap.Console(); c != nil {
		issuer, _ := url.Parse(c.Spec.OIDC.Issuer) // validated
		options.Provider = issuer.Hostname()
	}

	return options, nil
}

// currentSnapshot returns every acknowledged write. Its error omits the managers' names, since strangers read it.
func (s *Server) currentSnapshot(ctx context.Context) (*store.Snapshot, error) {
	if err := s.cfg.ReadBarrier(ctx); err != nil {
		return nil, errdefs.ErrUnavailable.WithMessage(
			"nobody can sign in while the swarm has no leader: try again, or run 'shoal console' on a manager")
	}

	snap := s.cfg.Store.Snapshot()
	if snap.Console() == nil {
		return nil, errNotServed
	}
	return snap, nil
}

func writeError(w http.ResponseWriter, err error) {
	status := errhttp.ToHTTP(err)
	writeJSON(w, status, wire.Error{Status: status, Message: err.Error()})
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // fails only if the client is gone
}
