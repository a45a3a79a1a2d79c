package access_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/pquerna/otp/totp"

	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
)

// TestSecondFactor enrolls a user at one manager, and signs her in at another.
func TestSecondFactor(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 3)
	tl.CLI(1, "console", "serve", "--self-signed")
	invitation := tl.CLI(1, "console", "user", "create", "--role", "admin", "kim")
	var rules string
	for _, n := range []int{2, 3} {
		rules += fmt.Sprintf("MAP %s %s, ", tl.Host(n).Addr, tl.ForwardFromLoopback(tl.ListenerAddress(n)))
	}
	b := browser.Start(t, chromedp.Flag("host-resolver-rules", rules+"MAP * ~NOTFOUND"), chromedp.IgnoreCertErrors)

	link := tl.ListenerURL(2) + regexp.MustCompile(`/#\S+`).FindString(invitation)
	p := b.Open(t, link, browser.Options{})
	p.Fill("Password", e2e.StoryPassword)
	p.Fill("Repeat the password", e2e.StoryPassword)
	p.Press("Save and sign in")
	p.Press("Settings", "Set up your second factor")
	p.Fill("Current password", e2e.StoryPassword)
	p.Press("Continue")
	key, recoveryCodes := enrollSecondFactor(tl, p)
	p.See("Unused recovery codes: 10", "password + 2FA")
	p.Press("Require 2FA", "Save")
	p.See("required for passwords")
	e2e.AuditPage(tl, p, "settings")

	next := codeAt(tl, key, time.Now().Add(30*time.Second)) // the current code is spent
	p.Press("Sign out")
	enterPassword(p)
	p.Fill("Authentication code", next)
	p.Press("Verify")
	p.See("Settings")

	phone := b.Open(t, tl.ListenerURL(3)+"/#/settings", browser.Options{Width: 320, Dark: true})
	enterPassword(phone)
	phone.Fill("Authentication code", next)
	phone.Press("Verify")
	phone.See("wrong or was used")
	e2e.AuditPage(tl, phone, "wrong code")
	if log := tl.CLI(1, "console", "activity"); !strings.Contains(log, "refuse session kim: wrong second factor") {
		t.Errorf("got the audit log\n%s\nwant the wrong code", log)
	}
	phone.Fill("Authentication code", recoveryCodes[0])
	phone.Press("Verify")
	phone.See("Unused recovery codes: 9")

	tl.CLI(1, "console", "2fa", "reset", "kim")
	enterPassword(phone)
	enrollSecondFactor(tl, phone)
	phone.See("Unused recovery codes: 10")

	got := tl.CLI(1, "console", "user", "ls")
	if !regexp.MustCompile(`kim +admin +password \+ 2FA`).MatchString(got) {
		t.Errorf("got the users\n%s\nwant kim with a second factor", got)
	}

	ada := tl.CreateToken(1, "ada", "admin")
	tl.Check(tl.CommandWithToken(t.Context(), 1, ada, "swarm", "join-token", "--once", "manager").Run())
	phone.Press("Remove token ada", "Remove")
	phone.See("Token ada is removed", "One-time join tokens that they made", "join tokens, which they read on")
	e2e.AuditPage(tl, phone, "what a token held")

	phone.Visit("#/")
	phone.Visit("#/settings")
	phone.Press("Remove kim", "Remove")
	phone.See("kim is the last admin")

	phone.Visit("#/")
	phone.Visit("#/settings")
	phone.Press("Invite a person")
	phone.Fill("Name", "anna")
	phone.Fill("Roles", "operator:shop")
	e2e.AuditPage(tl, phone, "invitation form")
	phone.Press("Create the link")
	phone.See("Created the safe policy for shop")
	e2e.AuditPage(tl, phone, "invitation")

	tl.CLI(1, "console", "2fa", "optional")
	invitation = tl.CLI(1, "console", "user", "create", "--role", "visitor:shop", "vera")
	link = tl.ListenerURL(2) + regexp.MustCompile(`/#\S+`).FindString(invitation)
	changeVisitorsAccount(tl, b.Open(t, link, browser.Options{}))
}

// changeVisitorsAccount accepts a visitor's invitation, changes her password, and spends all her recovery codes.
func changeVisitorsAccount(tl *e2e.TestLab, p *browser.Page) {
	const first = "the first of two passwords"
	p.Fill("Password", first)
	p.Fill("Repeat the password", first)
	p.Press("Save and sign in")

	p.Press("Change password")
	p.Fill("Current password", first)
	p.Fill("New password", e2e.StoryPassword)
	p.Fill("Repeat the password", e2e.StoryPassword)
	p.Press("Save")
	p.See("Your password is changed", "Your password alone is enough")
	e2e.AuditPage(tl, p, "visitor")

	p.Press("Set up your second factor")
	p.Fill("Current password", e2e.StoryPassword)
	p.Press("Continue")
	_, codes := enrollSecondFactor(tl, p)
	p.See("Unused recovery codes: 10")

	// One request for each code stays within the limit for an address.
	for _, code := range codes[1:] {
		p.Eval(fmt.Sprintf(`(request => {
			request.open("POST", "/auth/password", false);
			request.send(JSON.stringify({Name: "vera", Password: %q, Code: %q}));
			return request.responseText;
		})(new XMLHttpRequest())`, e2e.StoryPassword, code))
	}
	p.Press("Sign out")
	p.SeeIn("h1", "Sign in")
	p.Fill("Name", "vera")
	p.Fill("Password", e2e.StoryPassword)
	p.Press("Sign in")
	p.Fill("Authentication code", codes[0])
	p.Press("Verify")

	p.See("That was your last recovery code")
	e2e.AuditPage(tl, p, "last recovery code")
	enrollSecondFactor(tl, p)
	p.See("Unused recovery codes: 10")
}

func enterPassword(p *browser.Page) {
	p.SeeIn("h1", "Sign in")
	p.Fill("Name", "kim")
	p.Fill("Password", e2e.StoryPassword)
	p.Press("Sign in")
}

// enrollSecondFactor does what a user and their app do, from the QR code on.
func enrollSecondFactor(tl *e2e.TestLab, p *browser.Page) (key string, recoveryCodes []string) {
	p.Until(`document.querySelector(".qr-code")?.naturalWidth > 0`)
	e2e.AuditPage(tl, p, "QR code")
	key = p.Eval(`document.querySelector(".qr-code + .command code").textContent.replaceAll(" ", "")`)
	p.Fill("Code for the new key", codeAt(tl, key, time.Now()))
	p.Press("Verify")

	p.SeeIn("h1", "Save your recovery codes")
	e2e.AuditPage(tl, p, "recovery codes")
	recoveryCodes = strings.Fields(p.Eval(`document.querySelector(".recovery-codes").innerText`))
	p.Press("I have saved them")
	return key, recoveryCodes
}

func codeAt(tl *e2e.TestLab, key string, at time.Time) string {
	code, err := totp.GenerateCode(key, at)
	tl.Check(err)
	return code
}
