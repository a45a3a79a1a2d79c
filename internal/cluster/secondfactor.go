package cluster

// SecondFactor is what a user must show in addition to the password: a time-based code (TOTP, RFC 6238), or a recovery
// code.
type SecondFactor struct {
	// Key is shared with the user's authenticator app, in base 32.
	Key string
	// LastStep is the time step of the last code that was accepted. Only the codes of later steps work.
	LastStep int64
	// RecoveryCodes holds the [HashToken] of each recovery code that is still unused.
	RecoveryCodes []string `json:",omitempty"`
}

// String describes the factor without its key.
func (*SecondFactor) String() string { return "a second factor" }

// GoString keeps the key out of %#v.
func (f *SecondFactor) GoString() string { return f.String() }

// FactorUse is the way in which a sign-in has used the account's second factor.
type FactorUse string

// The uses of a second factor. A sign-in with the password alone has none.
const (
	FactorCode         FactorUse = "code"
	FactorRecoveryCode FactorUse = "recovery code"
	FactorEnrolled     FactorUse = "enrolled" // the first factor, or a replacement
	FactorRemoved      FactorUse = "removed"
)

// SecondFactorPolicy turns the requirement of a second factor on or off, for all users with a password.
type SecondFactorPolicy struct {
	Required bool
}
