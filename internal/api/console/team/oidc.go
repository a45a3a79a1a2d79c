package team

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// flowLifetime is how long a person may take at the provider.
const flowLifetime = 15 * time.Minute

// flow holds what both steps of an OIDC sign-in need. Between them, the only state is a cookie with the page to
// return to and the PKCE verifier, from which state and nonce derive. So the second step may reach another manager.
type flow struct {
	snap     *store.Snapshot
	provider *provider
	oauth    oauth2.Config
}

func stateOf(verifier string) string { return cluster.HashToken("state " + verifier) }
func nonceOf(verifier string) string { return cluster.HashToken("nonce " + verifier) }

// flowStep returns the URL to which the browser goes next.
type flowStep func(http.ResponseWriter, *http.Request, *flow) (string, error)

// providerStep returns a handler for a step. After an error, the browser returns to the page, which shows it.
func (s *Server) providerStep(step flowStep) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), signInTimeout)
		defer cancel()

		var next string
		f, err := s.newFlow(r.WithContext(ctx))
		if err == nil {
			next, err = step(w, r.WithContext(oidc.ClientContext(ctx, f.provider.client)), f)
		}
		if err != nil {
			setCookie(w, refusalCookie, fmt.Sprintf("%.320s", err), time.Minute)
			next = "/"
		}

		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Location", next) // http.Redirect would resolve ".." in the fragment as if it were a path
		w.WriteHeader(http.StatusSeeOther)
	}
}

func (s *Server) newFlow(r *http.Request) (*flow, error) {
	snap, err := s.beginSignIn(r)
	if err != nil {
		return nil, err
	}

	spec := snap.Console().Spec
	if spec.OIDC.Issuer == "" {
		return nil, errors.New("this console has no OIDC provider")
	}

	p, err := s.provider.get(r.Context(), spec.OIDC)
	if err != nil {
		return nil, errors.New("the provider is not available: 'shoal console serve' tells an admin why")
	}

	return &flow{snap: snap, provider: p, oauth: oauth2.Config{
		ClientID:     spec.OIDC.ClientID,
		ClientSecret: snap.SecretText(spec.OIDC.Secret),
		Endpoint:     p.Endpoint(),
		RedirectURL:  spec.Origin() + cluster.CallbackPath,
		Scopes:       p.scopes,
	}}, nil
}

func (*Server) startFlow(w http.ResponseWriter, r *http.Request, f *flow) (string, error) {
	verifier := oauth2.GenerateVerifier()
	setCookie(w, flowCookie, fmt.Sprintf("%s#%.2500s", verifier, r.URL.Query().Get("page")), flowLifetime)

	challenge := oauth2.S256ChallengeOption(verifier)
	return f.oauth.AuthCodeURL(stateOf(verifier), oidc.Nonce(nonceOf(verifier)), challenge), nil
}

func (s *Server) finishFlow(w http.ResponseWriter, r *http.Request, f *flow) (string, error) {
	query := r.URL.Query()
	verifier, page, _ := strings.Cut(takeCookie(w, r, flowCookie), "#")
	if verifier == "" || query.Get("state") != stateOf(verifier) {
		return "", errors.New("the sign-in took too long or began in another tab: try again")
	}
	if query.Get("error") == "invalid_scope" {
		return "", fmt.Errorf("the provider refused one of the scopes %s: an admin chooses others with --oidc-scopes",
			strings.Join(f.oauth.Scopes, ", "))
	}
	if query.Has("error") {
		return "", fmt.Errorf("the provider refused: %s", cmp.Or(query.Get("error_description"), query.Get("error")))
	}

	person, err := f.redeem(r.Context(), query.Get("code"), verifier)
	if err != nil {
		s.cfg.Log.Warn("failed sign-in to the console", "client", clientOf(r), "error", fmt.Sprintf("%.500s", err))
		return "", errors.New("the provider did not confirm the sign-in: the manager's log tells an admin why")
	}

	session, err := f.newSession(person)
	if err != nil {
		return "", err
	}

	signIn := cluster.SignIn{Session: session, Version: f.snap.Console().Version.Index}
	return "/#" + page, s.startSession(w, r, signIn)
}

// redeem trades the code for the person's verified claims.
func (f *flow) redeem(ctx context.Context, code, verifier string) (claims, error) {
	token, err := f.oauth.Exchange(ctx, code, oauth2.VerifierOption(verifier))
	if err != nil {
		return nil, err
	}

	raw, _ := token.Extra("id_token").(string)
	id, err := f.provider.Verifier(&oidc.Config{ClientID: f.oauth.ClientID}).Verify(ctx, raw)
	if err != nil {
		return nil, err
	}
	if id.Nonce != nonceOf(verifier) || id.Subject == "" {
		return nil, errors.New("the ID token has another sign-in's nonce, or no subject")
	}

	var person claims
	if err := id.Claims(&person); err != nil {
		return nil, err
	}
	if person[f.groupsClaim()] == nil || person.verifiedMail() == "" { // Okta sends the address without its flag
		f.addUserInfo(ctx, token, person)
	}
	if f.provider.spec.TrustMail {
		person["email_verified"] = true
	}

	return person, nil
}

// addUserInfo adds the claims that some providers keep out of the ID token. A failure only leaves fewer roles.
func (f *flow) addUserInfo(ctx context.Context, token *oauth2.Token, person claims) {
	var more claims
	info, err := f.provider.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil || info.Subject != person.text("sub") || info.Claims(&more) != nil {
		return
	}

	if more.text("email") != person.text("email") { // an address and its flag must have one source
		for _, flag := range verifiedFlags {
			if more["email"] == nil {
				delete(more, flag)
			} else {
				delete(person, flag)
			}
		}
	}
	maps.Copy(person, more)
}

func (f *flow) groupsClaim() string { return cmp.Or(f.provider.spec.GroupsClaim, "groups") }

// newSession fails for a person without a role. A public provider's users must not fill the store.
func (f *flow) newSession(person claims) (cluster.Session, error) {
	session := cluster.Session{Name: person.name(), OIDC: true}
	candidates := person.accounts(f.groupsClaim())
	for _, name := range candidates {
		if _, ok := store.Get[*cluster.Account](f.snap, name); ok && !slices.Contains(session.Accounts, name) {
			session.Accounts = append(session.Accounts, name)
		}
	}

	switch {
	case len(candidates) == 0:
		return session, fmt.Errorf("you are %s, but the provider sent no verified mail address and no claim %q: "+
			"tell an admin of this swarm", session.Name, f.groupsClaim())
	case len(session.Accounts) == 0:
		return session, fmt.Errorf("you are %s and have no role here: ask an admin of this swarm to grant one to %s",
			session.Name, strings.Join(candidates, " or "))
	}
	return session, nil
}

// claims holds what a provider states about a person.
type claims map[string]any

func (c claims) text(name string) string {
	s, _ := c[name].(string)
	return s
}

// verifiedFlags are the claims by which a provider vouches for the mail address. Entra has only the second, which says
// that the owner of the address's domain is verified.
var verifiedFlags = []string{"email_verified", "xms_edov"}

// verifiedMail returns "" unless the provider vouches for the address. Some send that flag as a string or a number.
func (c claims) verifiedMail() string {
	for _, flag := range verifiedFlags {
		if isSet, _ := strconv.ParseBool(fmt.Sprint(c[flag])); isSet {
			return cluster.LowerASCII(c.text("email"))
		}
	}
	return ""
}

// name includes the subject unless the address is verified, because people may choose their own user names.
func (c claims) name() string {
	user := cmp.Or(c.text("preferred_username"), "oidc")
	return cmp.Or(c.verifiedMail(), fmt.Sprintf("%.60s:%.255s", user, c.text("sub")))
}

// accounts returns the names of the accounts that would apply to the person.
func (c claims) accounts(groupsClaim string) (names []string) {
	if mail := c.verifiedMail(); mail != "" {
		names = append(names, cluster.MailPrefix+mail)
	}

	groups, _ := c[groupsClaim].([]any)
	for _, group := range append(groups, c[groupsClaim]) { // a single group may come without a list
		if name, ok := group.(string); ok {
			names = append(names, cluster.GroupPrefix+name)
		}
	}

	return names
}
