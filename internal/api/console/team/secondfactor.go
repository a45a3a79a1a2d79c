package team

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base32"
	"encoding/base64"
	"fmt"
	"image/png"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/containerd/errdefs"
	"github.com/pquerna/otp/hotp"
	"github.com/pquerna/otp/totp"
	"golang.org/x/text/unicode/norm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
)

const (
	// A code has six digits and lasts 30 s, with SHA-1. Some authenticator apps ignore any other setting.
	stepSeconds = 30
	keyBytes    = 20
	// allowedSkew is by how many steps a code may be early or late, as RFC 6238 recommends in section 5.2.
	allowedSkew = 1

	recoveryCodeCount = 10
	// recoveryCodeLength gives 80 bits, which are too many to find a code by its hash.
	recoveryCodeLength = 16
	qrCodePixels       = 440
)

var (
	errWrongCode = errdefs.ErrPermissionDenied.WithMessage(
		"the code is wrong or was used: enter the app's next code, or a recovery code")
	errWrongNewCode = errdefs.ErrInvalidArgument.WithMessage(
		"the code does not match the new key: check the clock of your device, and enter the app's next code")
)

// factorCheck is the result of [Server.checkSecondFactor].
type factorCheck struct {
	// response is for the browser. While it asks for something, the user is not signed in.
	response wire.SignInResponse
	// use and factor go into the [cluster.SignIn]. Only that write spends the code, on all managers.
	use    cluster.FactorUse
	factor *cluster.SecondFactor
}

// checkSecondFactor decides what a user needs after a right password or invitation. Every sign-in of a user passes it.
//
// It stores nothing between two requests: the browser sends the whole form again, with what the response has asked for.
func (s *Server) checkSecondFactor(
	ctx context.Context, snap *store.Snapshot, a *cluster.Account, form wire.SignInForm, client string,
) (check factorCheck, err error) {
	isRequired := snap.Console().RequiresSecondFactor
	enrolls := form.Enroll || (isRequired && a.SecondFactor == nil)
	if form.Unenroll && (isRequired || enrolls) {
		return check, errdefs.ErrPermissionDenied.WithMessage(
			"an admin requires a second factor: you can replace yours, but not remove it")
	}

	check.response.NeedsCode = a.SecondFactor != nil && form.Code == ""
	if enrolls && form.NewKey == "" {
		check.response.Enrollment, err = newEnrollment(snap.Console().Spec.Host, a.ID)
	}
	if err != nil || check.response.AsksForMore() {
		return check, err
	}

	now := time.Now() // the wall clock, which is all that the app has
	if a.SecondFactor != nil {
		if err := s.attempts.begin(a.ID, client); err != nil {
			return check, err
		}

		check.factor, check.use = spendCode(*a.SecondFactor, form.Code, now)
		if check.factor == nil {
			s.cfg.Log.Warn("wrong second factor at a sign-in to the console", "user", a.ID, "client", client)
			s.cfg.RecordEvent(ctx, audit.WrongCode(a.ID, client, s.cfg.Store.Now()))
			return check, errWrongCode
		}
		s.attempts.takeBack(a.ID, client)
	}

	// Replacing a factor takes a code, so the last recovery code is spent only along with a new factor.
	isLastCode := check.use == cluster.FactorRecoveryCode && len(check.factor.RecoveryCodes) == 0
	if isLastCode && !form.Unenroll {
		enrolls = true
		if form.NewKey == "" {
			check.response.Enrollment, err = newEnrollment(snap.Console().Spec.Host, a.ID)
			return check, err
		}
	}

	if enrolls {
		check.use = cluster.FactorEnrolled
		check.factor, check.response.RecoveryCodes, err = enroll(form.NewKey, form.NewCode, now)
	} else if form.Unenroll && a.SecondFactor != nil {
		check.factor, check.use = nil, cluster.FactorRemoved
	}
	return check, err
}

// spendCode returns the factor as it is after the use of a code or a recovery code, or nil if the code does not work.
func spendCode(f cluster.SecondFactor, code string, now time.Time) (*cluster.SecondFactor, cluster.FactorUse) {
	code = normalizeCode(code)
	if i := slices.Index(f.RecoveryCodes, cluster.HashToken(code)); i >= 0 {
		f.RecoveryCodes = slices.Delete(slices.Clone(f.RecoveryCodes), i, i+1)
		return &f, cluster.FactorRecoveryCode
	}

	// The latest step comes first: a code that two steps share must not work a second time.
	current := now.Unix() / stepSeconds
	for step := current + allowedSkew; step >= current-allowedSkew && step > f.LastStep; step-- {
		if hotp.Validate(code, uint64(step), f.Key) {
			f.LastStep = step
			return &f, cluster.FactorCode
		}
	}
	return nil, ""
}

// normalizeCode returns a code in ASCII, as it was meant: keyboards for Japanese type full-width characters, and those
// for Persian their own digits. It removes the blanks and hyphens that group the characters, and the invisible marks of
// writing direction that are copied along with them.
func normalizeCode(code string) string {
	return cluster.LowerASCII(strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r), unicode.In(r, unicode.Dash, unicode.Cf), r == longVowelMark:
			return -1
		case unicode.IsDigit(r):
			return '0' + valueOfDigit(r)
		}
		return r
	}, norm.NFKC.String(code)))
}

// longVowelMark is what the hyphen's key types on a keyboard for Japanese.
const longVowelMark = 'ー'

// valueOfDigit returns the value of a decimal digit of any script. Unicode encodes those in runs from 0 to 9, and
// some runs adjoin.
func valueOfDigit(digit rune) rune {
	first := digit
	for unicode.IsDigit(first - 1) {
		first--
	}
	return (digit - first) % 10
}

// newEnrollment returns a new key, as text and as a QR code.
func newEnrollment(host, user string) (*wire.Enrollment, error) {
	// A colon, as in an IPv6 address, would end the issuer's name.
	label := user + "@" + strings.ReplaceAll(host, ":", "-")
	key, err := totp.Generate(totp.GenerateOpts{Issuer: "Shoal", AccountName: label, SecretSize: keyBytes})
	if err != nil {
		return nil, fmt.Errorf("generating a key for %s: %w", user, err)
	}

	picture, err := key.Image(qrCodePixels, qrCodePixels)
	if err != nil {
		return nil, fmt.Errorf("drawing the QR code for %s: %w", user, err)
	}

	var file bytes.Buffer
	if err := png.Encode(&file, picture); err != nil {
		return nil, fmt.Errorf("encoding the QR code for %s: %w", user, err)
	}

	address := "data:image/png;base64," + base64.StdEncoding.EncodeToString(file.Bytes())
	return &wire.Enrollment{Key: key.Secret(), QRCode: address}, nil
}

// enroll returns a factor with the key, and its recovery codes. The code proves that the app has the key.
func enroll(key, code string, now time.Time) (*cluster.SecondFactor, []string, error) {
	secret, err := base32.StdEncoding.DecodeString(key)
	if err != nil || len(secret) != keyBytes {
		return nil, nil, errdefs.ErrInvalidArgument.WithMessage("the new key is incomplete: reload the page")
	}

	factor, _ := spendCode(cluster.SecondFactor{Key: base32.StdEncoding.EncodeToString(secret)}, code, now)
	if factor == nil {
		return nil, nil, errWrongNewCode
	}

	var recoveryCodes []string
	for range recoveryCodeCount {
		text := strings.ToLower(rand.Text()[:recoveryCodeLength])
		factor.RecoveryCodes = append(factor.RecoveryCodes, cluster.HashToken(text))
		recoveryCodes = append(recoveryCodes, strings.Join([]string{text[:4], text[4:8], text[8:12], text[12:]}, "-"))
	}
	return factor, recoveryCodes, nil
}

// describeSecondFactor tells a signed-in user about their own factor.
func (s *Server) describeSecondFactor(_ http.ResponseWriter, r *http.Request, _ wire.SignInForm) (any, error) {
	session := s.findSession(r)
	if session == nil {
		return nil, errSignedOut
	}

	a, ok := store.Get[*cluster.Account](s.cfg.Store.Snapshot(), session.Name)
	if !ok || session.OIDC {
		return wire.SecondFactorStatus{}, nil
	}

	status := wire.SecondFactorStatus{User: a.ID}
	if a.SecondFactor != nil {
		status.Enrolled, status.RecoveryCodes = true, len(a.SecondFactor.RecoveryCodes)
	}
	return status, nil
}
