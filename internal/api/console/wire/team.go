package wire

import "shoal.dev/shoal/internal/cluster"

// People is the view "people": who may use the team's listener.
type People struct {
	cluster.Team
	Tokens []cluster.TokenStatus
}

// SignInOptions describes the ways into a team's console. That has a cookie instead of a token, and these paths:
//
//	GET  /auth/options    returns SignInOptions
//	GET  /auth/oidc?page= redirects to the provider, and in the end to the page with that fragment
//	GET  /auth/factor     returns the user's [SecondFactorStatus]
//	POST /auth/password   [SignInForm] with Name and Password, and NewPassword to change it; returns [SignInResponse]
//	POST /auth/invitation [SignInForm] with Key; returns one with Name
//	POST /auth/accept     [SignInForm] with Key and the new Password; returns [SignInResponse]
//	POST /auth/confirm    [SignInForm] with the PKCE challenge of `shoal context login` as Key; returns the code as Key
//	POST /auth/site?…     an empty [SignInForm], with the parameters of the page "#site="; returns [SiteEntry]
//	POST /auth/logout     an empty [SignInForm]
type SignInOptions struct {
	Password bool   // there are users
	Provider string // the OIDC provider's host name, or ""
	Refusal  string // why this browser's last sign-in at the provider failed, or ""
}

// SignInForm is the body of the requests below /auth/.
type SignInForm struct {
	Name        string `json:",omitempty"`
	Password    string `json:",omitempty"`
	NewPassword string `json:",omitempty"`
	Key         string `json:",omitempty"` // from an invitation's "#invite="

	// Code is from the user's authenticator app, or a recovery code.
	Code string `json:",omitempty"`
	// Enroll adds or replaces the second factor, and Unenroll removes it.
	Enroll   bool `json:",omitempty"`
	Unenroll bool `json:",omitempty"`
	// NewKey is that of an [Enrollment], and NewCode the app's code for it.
	NewKey  string `json:",omitempty"`
	NewCode string `json:",omitempty"`
}

// SignInResponse is the response to a right password or invitation.
type SignInResponse struct {
	// NeedsCode asks for the same form with Code, and Enrollment for it with NewKey and NewCode.
	NeedsCode  bool        `json:",omitempty"`
	Enrollment *Enrollment `json:",omitempty"`
	// RecoveryCodes belong to a factor that has just been enrolled. They cannot be shown again.
	RecoveryCodes []string `json:",omitempty"`
}

// AsksForMore reports whether the user is not signed in yet.
func (r SignInResponse) AsksForMore() bool { return r.NeedsCode || r.Enrollment != nil }

// SiteEntry is where a browser goes to enter a site that is behind the team's sign-in.
type SiteEntry struct {
	URL string
}

// Enrollment is a new key for an authenticator app.
type Enrollment struct {
	Key    string // in base 32
	QRCode string // a data: URL
}

// SecondFactorStatus describes a user's own second factor.
type SecondFactorStatus struct {
	User          string `json:",omitempty"` // empty for a person without a password
	Enrolled      bool
	RecoveryCodes int // how many are unused
}
