package team

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// rfcKey is the key of the test vectors in RFC 6238, appendix B.
const rfcKey = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"

func TestSpendCode(t *testing.T) {
	const step, code = 37037036, "081804" // at 1111111109 s
	for name, c := range map[string]struct {
		code               string
		stepsLate, earlier int64 // the server's clock, and the last step that was used
		want               cluster.FactorUse
	}{
		"on time":          {code: code, want: cluster.FactorCode},
		"with a blank":     {code: " 081 804\n", want: cluster.FactorCode},
		"full-width":       {code: "０８１\u3000８０４", want: cluster.FactorCode},
		"Persian":          {code: "\u200f۰۸۱ ۸۰۴", want: cluster.FactorCode},
		"Arabic":           {code: "٠٨١٨٠٤", want: cluster.FactorCode},
		"Devanagari":       {code: "०८१–८०४", want: cluster.FactorCode},
		"wrong in Persian": {code: "۰۸۱۸۰۵"},
		"wide letters":     {code: "ＡＢＣＤーｅｆｇｈ", want: cluster.FactorRecoveryCode},
		"a step late":      {code: code, stepsLate: 1, want: cluster.FactorCode},
		"a step early":     {code: code, stepsLate: -1, want: cluster.FactorCode},
		"two steps late":   {code: code, stepsLate: 2},
		"two steps early":  {code: code, stepsLate: -2},
		"used":             {code: code, earlier: step},
		"before the last":  {code: code, earlier: step + 1},
		"wrong":            {code: "081805"},
		"empty":            {code: " - "},
		"a recovery code":  {code: "ABCD-efgh", want: cluster.FactorRecoveryCode},
		"the hash of that": {code: cluster.HashToken("abcdefgh")},
	} {
		f := cluster.SecondFactor{Key: rfcKey, LastStep: c.earlier}
		f.RecoveryCodes = []string{cluster.HashToken("abcdefgh")}
		now := time.Unix((step+c.stepsLate)*stepSeconds, 0)

		spent, got := spendCode(f, c.code, now)
		if got != c.want || (spent != nil) != (c.want != "") {
			t.Errorf("%s: got %q and %v, want %q", name, got, spent, c.want)
		}
		if spent == nil {
			continue
		}
		if again, _ := spendCode(*spent, c.code, now); again != nil {
			t.Errorf("%s: the code works twice", name)
		}
		if again, _ := spendCode(f, c.code, now); again == nil {
			t.Errorf("%s: the stored factor was modified", name)
		}
	}
}

func FuzzEnroll(f *testing.F) {
	f.Add(rfcKey, "081804")
	f.Add(rfcKey+"\n", "081-804")
	f.Add("", "328482")
	f.Fuzz(func(t *testing.T, key, code string) {
		factor, codes, err := enroll(key, code, time.Unix(1111111109, 0))
		if err == nil && (len(factor.Key) != len(rfcKey) || len(codes) != recoveryCodeCount) {
			t.Errorf("%q is enrolled as %q, with %d recovery codes", key, factor.Key, len(codes))
		}
	})
}

// codeOf returns the code that an app shows this many steps from now.
func (b *browser) codeOf(key string, steps time.Duration) string {
	code, err := totp.GenerateCode(key, time.Now().Add(steps*stepSeconds*time.Second))
	b.must(err)
	return code
}

// step posts a form that must be accepted.
func (b *browser) step(path string, form wire.SignInForm) (response wire.SignInResponse) {
	b.t.Helper()
	status, body, _ := strings.Cut(b.post(path, form), " ")
	if status != "200" {
		b.t.Fatalf("%s: got %s %s, want 200", path, status, body)
	}

	b.must(json.Unmarshal([]byte(body), &response))
	return response
}

// enroll sends the form, and then again with a code for the key that it is offered.
func (b *browser) enroll(path string, form wire.SignInForm) (key string, recoveryCodes []string) {
	b.t.Helper()
	form.NewKey = b.step(path, form).Enrollment.Key
	form.NewCode = b.codeOf(form.NewKey, 0)
	return form.NewKey, b.step(path, form).RecoveryCodes
}

// newUser returns a browser in which a new user has accepted the invitation.
func (w *world) newUser(name string) *browser {
	b := w.newBrowser()
	w.must(w.CreateUser(w.t.Context(), account(name, "admin")))
	b.step("/auth/accept", wire.SignInForm{Key: "key of " + name, Password: password})
	return b
}

// enrolled returns a browser of anna, who has a second factor.
func (w *world) enrolled() (b *browser, key string, recoveryCodes []string) {
	b = w.newUser("anna")
	key, recoveryCodes = b.enroll("/auth/password", wire.SignInForm{Name: "anna", Password: password, Enroll: true})
	return b, key, recoveryCodes
}

func annaWith(code string) wire.SignInForm {
	return wire.SignInForm{Name: "anna", Password: password, Code: code}
}

func (w *world) auditLog() string {
	var lines []string
	for a := range w.store.Snapshot().AuditNewestFirst() {
		lines = append(lines, fmt.Sprintf("%s %s %s: %s", a.Action, a.Object, a.Name, a.Detail))
	}
	return strings.Join(lines, "\n")
}

func TestEnrollmentNeedsThePasswordAndACode(t *testing.T) {
	b := newWorld(t).newUser("anna")
	other := b.newBrowser()
	other.step("/auth/password", annaWith(""))
	before := b.store.Index()

	b.want(b.post("/auth/password", wire.SignInForm{Name: "anna", Enroll: true}), "403 ")
	form := wire.SignInForm{Name: "anna", Password: password, Enroll: true}
	offer := b.step("/auth/password", form).Enrollment
	b.want(offer.QRCode, "data:image/png;base64,")

	form.NewKey, form.NewCode = offer.Key, b.codeOf(offer.Key, 10)
	b.want(b.post("/auth/password", form), "does not match the new key")
	form.NewKey, form.NewCode = "AAAAAAAA", b.codeOf("AAAAAAAA", 0)
	b.want(b.post("/auth/password", form), "key is incomplete")
	if b.store.Index() != before {
		t.Error("something was written before the code was right")
	}

	form.NewKey, form.NewCode = offer.Key, b.codeOf(offer.Key, 0)
	codes := b.step("/auth/password", form).RecoveryCodes
	b.want(b.get("/auth/factor"), `{"User":"anna","Enrolled":true,"RecoveryCodes":10}`)
	b.want(other.get("/auth/factor"), "401 ")
	b.want(other.post("/auth/password", annaWith(form.NewCode)), "wrong or was used")

	a, _ := store.Get[*cluster.Account](b.store.Snapshot(), "anna")
	if stored, _ := json.Marshal(a); strings.Contains(string(stored), normalizeCode(codes[0])) {
		t.Errorf("a recovery code is stored as it is: %s", stored)
	}
}

func TestEveryFormWithAPasswordAsksForTheCode(t *testing.T) {
	const chosen = "a shoal of herring"
	for name, form := range map[string]wire.SignInForm{
		"sign in":    {},
		"change":     {NewPassword: chosen},
		"remove":     {Unenroll: true},
		"replace":    {Enroll: true, NewKey: rfcKey},
		"invitation": {Key: "key of anna"},
	} {
		t.Run(name, func(t *testing.T) {
			b, key, _ := newWorld(t).enrolled()
			b = b.newBrowser()
			form.Name, form.Password, form.NewCode = "anna", password, b.codeOf(rfcKey, 0)
			path := "/auth/password"
			if form.Key != "" {
				path = "/auth/accept"
				b.must(b.ResetUser(t.Context(), account("anna")))
			}

			before := b.store.Index()
			b.want(b.post(path, form), `200 {"NeedsCode":true}`)
			form.Code = b.codeOf(key, 10)
			b.want(b.post(path, form), "403 ")
			b.want(b.get("/api/x"), "401 ")
			if b.store.Index() != before+1 || !strings.HasPrefix(b.auditLog(), "refuse session anna") {
				t.Error("something besides the audit entry was written before the code was right")
			}

			form.Code = b.codeOf(key, 1)
			b.step(path, form)
			b.want(b.get("/api/x"), "200 ")
			b.want(b.get("/auth/factor"), fmt.Sprintf(`"Enrolled":%t`, !form.Unenroll))
		})
	}
}

func TestACodeWorksOnce(t *testing.T) {
	b, key, recoveryCodes := newWorld(t).enrolled()
	for _, code := range []string{b.codeOf(key, 1), recoveryCodes[3]} {
		// Another manager checks the same code against the same state, and reaches the leader second.
		snap := b.store.Snapshot()
		a, _ := store.Get[*cluster.Account](snap, "anna")
		check, err := b.server.checkSecondFactor(t.Context(), snap, a, annaWith(code), "elsewhere")
		b.must(err)
		late := signInAs(a)
		late.Session.ID, late.FactorUse, late.SecondFactor = "late", check.use, check.factor

		b.step("/auth/password", annaWith(code))
		b.want(b.SignIn(t.Context(), late), "changed meanwhile")
		b.want(b.post("/auth/password", annaWith(code)), "wrong or was used")
	}

	b.want(b.auditLog(), "start session anna: with a recovery code, 9 codes left\n"+
		"refuse session anna: wrong second factor from 127.0.0.1\n"+
		"start session anna: with a second factor\nstart session anna: with a new second factor\n")
}

func TestTheLastRecoveryCodeLeadsToANewFactor(t *testing.T) {
	b, _, codes := newWorld(t).enrolled()
	a, _ := store.Get[*cluster.Account](b.store.Snapshot(), "anna")
	a = a.Clone().(*cluster.Account)
	a.SecondFactor.RecoveryCodes = a.SecondFactor.RecoveryCodes[:1]
	_, err := b.store.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.PutSpec(a))
		return nil
	})
	b.must(err)

	// Whoever stops here keeps the code.
	b = b.newBrowser()
	b.want(b.post("/auth/password", annaWith(codes[0])), `200 {"Enrollment":`)
	b.want(b.get("/api/x"), "401 ")

	b.enroll("/auth/password", annaWith(codes[0]))
	b.want(b.get("/auth/factor"), `"RecoveryCodes":10`)
	b.want(b.post("/auth/password", annaWith(codes[0])), "wrong or was used")
}

func TestVisitorChangesHerPasswordAndFactor(t *testing.T) {
	const chosen = "a shoal of herring"
	b := newWorld(t).newUser("anna")
	b.must(b.GrantRoles(t.Context(), account("anna", "visitor")))
	b.want(b.get("/auth/factor"), `{"User":"anna","Enrolled":false`)

	b.step("/auth/password", wire.SignInForm{Name: "anna", Password: password, NewPassword: chosen})
	b.enroll("/auth/password", wire.SignInForm{Name: "anna", Password: chosen, Enroll: true})
	b.want(b.get("/auth/factor"), `"Enrolled":true`)
	b.want(b.get("/api/x"), "403 ")
}

func TestARightPasswordBuysNoGuessesAtTheCode(t *testing.T) {
	b, key, _ := newWorld(t).enrolled()
	for range freeUserFailures {
		b.want(b.post("/auth/password", annaWith("")), "NeedsCode")
		b.want(b.post("/auth/password", annaWith(b.codeOf(key, 10))), "wrong or was used")
	}

	b.server.attempts.age(-time.Minute) // so that the wait outlasts the test
	b.want(b.post("/auth/password", annaWith(b.codeOf(key, 1))), "too many failed attempts")
}

func TestARequiredFactorComesBeforeAnySession(t *testing.T) {
	anna, _, recoveryCodes := newWorld(t).enrolled()
	bob := anna.newUser("bob")
	admin := roles.WithPerson(t.Context(), roles.Person{Name: "root", Grants: []cluster.Grant{"admin"}})
	anna.must(anna.SetSecondFactorPolicy(admin, cluster.SecondFactorPolicy{Required: true}))
	anna.want(anna.auditLog(), "update console : second factor required\nstart session bob")
	anna.must(anna.serve()) // as a client that knows no second factor would

	anna.want(anna.get("/api/x"), "200 ")
	form := annaWith(recoveryCodes[0])
	form.Unenroll = true
	anna.want(anna.post("/auth/password", form), "not remove it")

	form = wire.SignInForm{Name: "bob", Password: password}
	bob.want(bob.post("/auth/password", form), `{"Enrollment":`)
	bob.want(bob.get("/api/x"), "401 ")
	bob.enroll("/auth/password", form)
	bob.want(bob.get("/api/x"), "200 ")

	bob.must(bob.ResetSecondFactor(admin, account("bob")))
	bob.want(bob.auditLog(), "update account bob: second factor removed\n")
	bob.want(bob.get("/api/x"), "401 ")
	bob.want(bob.post("/auth/password", form), `{"Enrollment":`)

	kim := bob.newUser("kim")
	kim.want(kim.get("/api/x"), "401 ")
	kim.enroll("/auth/accept", wire.SignInForm{Key: "key of kim", Password: password})
	kim.want(kim.get("/api/x"), "200 ")

	bob.must(bob.SetSecondFactorPolicy(admin, cluster.SecondFactorPolicy{}))
	bob.step("/auth/password", form)
	bob.want(bob.get("/api/x"), "200 ")
}

func TestTheLeaderRefusesASignInThatSkipsTheFactor(t *testing.T) {
	b, _, _ := newWorld(t).enrolled()
	b.newUser("bob")
	signIn := func(name string) error {
		a, _ := store.Get[*cluster.Account](b.store.Snapshot(), name)
		request := signInAs(a)
		request.Session.ID = "of " + name
		return b.SignIn(t.Context(), request)
	}

	b.want(signIn("anna"), "anna needs a second factor")
	b.must(b.SetSecondFactorPolicy(t.Context(), cluster.SecondFactorPolicy{Required: true}))
	b.want(signIn("bob"), "bob needs a second factor")
}
