package cluster

import (
	"cmp"
	"crypto/x509"
	"net/mail"
	"path"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"
)

const (
	maxAlertText     = 300 // bytes
	maxAlertDuration = 366 * 24 * time.Hour
	maxAlertSetting  = 500 // bytes
	maxRecipients    = 50
)

// AlertText returns text as one short line of valid, printable UTF-8. Tasks, nodes and servers supply such text, and
// it ends up in records, terminals and mail headers.
func AlertText(text string) string {
	words := strings.FieldsFunc(strings.ToValidUTF8(text, "?"), func(r rune) bool { return !unicode.IsPrint(r) })
	text = strings.Join(words, " ")
	if len(text) > maxAlertText {
		return strings.ToValidUTF8(text[:maxAlertText-3], "") + "..."
	}
	return text
}

// AlertsOff reports whether labels exempt their service or node from alerts.
func AlertsOff(labels map[string]string) bool {
	v := labels[LabelAlert]
	return strings.EqualFold(v, "off") || strings.EqualFold(v, "false")
}

func validateAlertLabel(s *swarm.ServiceSpec) error {
	switch v := s.Labels[LabelAlert]; strings.ToLower(v) {
	case "", "on", "true", "off", "false":
		return nil
	default:
		return invalidArgument("label %s: %q: must be on or off", LabelAlert, v)
	}
}

// MatchesName reports whether a pattern of a rule, receiver or silence matches a name, in any case. The empty pattern
// matches everything, and the empty name nothing else.
func MatchesName(pattern, name string) bool {
	if pattern == "" {
		return true
	}

	ok, _ := path.Match(strings.ToLower(pattern), strings.ToLower(name))
	return ok && name != ""
}

// SecretName returns the name of the secret that the receiver uses, or "". It never uses two.
func (s *ReceiverSpec) SecretName() string { return cmp.Or(s.URLSecret, s.PasswordSecret) }

// Wants reports whether the receiver gets notices of the alert.
func (r *Receiver) Wants(a *AlertInfo) bool {
	aboutItself := a.Subject.Kind == KindReceiver && a.Subject.ID == r.ID
	if aboutItself || r.Spec.Type == ReceiverHeartbeat {
		return false
	}
	return a.Level.Reaches(r.Spec.Level) && MatchesName(r.Spec.Stack, a.Subject.Stack)
}

// CoversStack reports whether the silence's pattern of stacks matches.
func (s *Silence) CoversStack(stack string) bool {
	isExact, _ := path.Match(s.Spec.Stack, stack)
	return MatchesName(s.Spec.Stack, stack) && (isExact || !s.HeedsCase)
}

// Covers reports whether the silence holds back notices of the alert at the given time.
func (s *Silence) Covers(a *AlertInfo, now time.Time) bool {
	matches := func(pattern string, kind Kind) bool {
		return pattern == "" || a.Subject.Kind == kind && MatchesName(pattern, a.Subject.Name)
	}
	return now.Before(s.Until) && MatchesName(s.Spec.Rule, a.Rule) && s.CoversStack(a.Subject.Stack) &&
		matches(s.Spec.Service, KindService) && matches(s.Spec.Node, KindNode)
}

// Validate checks all settings but the condition. Errors are InvalidArgument.
func (s *AlertRuleSpec) Validate() error {
	if s.For < 0 || s.For > maxAlertDuration {
		return invalidArgument("invalid duration %s: give one from 0s to a year, such as 5m", s.For)
	}
	return cmp.Or(checkAlertName("rule", s.Name), checkAlertLevel(s.Level), checkPatterns(s.Service, s.Node),
		checkSettings(s.Above, s.Below))
}

// Validate checks the settings. Errors are InvalidArgument.
func (s *SilenceSpec) Validate() error {
	switch {
	case s.Rule+s.Stack+s.Service+s.Node == "":
		return invalidArgument("a silence needs a rule, a stack, a service or a node; the rule '*' covers all alerts")
	case s.Node != "" && s.Stack+s.Service != "":
		return invalidArgument("no alert is about both a node and a service or stack: create two silences")
	case s.For < time.Second || s.For > maxAlertDuration:
		return invalidArgument("invalid duration %s: give one from 1s to a year, such as 2h", s.For)
	}
	return cmp.Or(checkPatterns(s.Rule, s.Stack, s.Service, s.Node), checkSettings(s.Why))
}

// Validate checks the settings, but not that their secrets exist. Errors are InvalidArgument.
func (s *ReceiverSpec) Validate() error {
	if err := cmp.Or(checkAlertName("receiver", s.Name), checkAlertLevel(s.Level), checkPatterns(s.Stack)); err != nil {
		return err
	}
	if s.CACert != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(s.CACert)) {
		return invalidArgument("invalid CA certificate: give a PEM file with a line -----BEGIN CERTIFICATE-----")
	}

	switch s.Type {
	case ReceiverMail:
		return s.validateMail()
	case ReceiverWebhook, ReceiverSlack, ReceiverHeartbeat:
		return s.validateHTTP()
	}
	return invalidArgument("invalid type of receiver %q: choose webhook, slack, mail or heartbeat", s.Type)
}

func (s *ReceiverSpec) validateHTTP() error {
	switch {
	case s.URLSecret == "" || strings.Contains(s.URLSecret, "/"):
		return invalidArgument("a %s receiver needs the name of a secret that holds its URL: "+
			"run 'echo URL | shoal secret create NAME -', then give --url-secret NAME", s.Type)
	case len(s.To) > 0 || s.From+s.SMTP+s.User+s.PasswordSecret != "":
		return invalidArgument("a %s receiver takes no mail settings; a user and password go into its URL", s.Type)
	case s.Type == ReceiverHeartbeat && (s.Stack != "" || s.Level != ""):
		return invalidArgument("a heartbeat receiver gets no alerts, so it takes no stack or level")
	}
	return nil
}

func (s *ReceiverSpec) validateMail() error {
	server, err := ParseMailServer(s.SMTP)
	switch {
	case err != nil:
		return err
	case server.Security == MailPlain && s.PasswordSecret != "":
		return invalidArgument("no password is sent to %s, which has no TLS: leave it out, or use TLS", s.SMTP)
	case len(s.To) == 0 || len(s.To) > maxRecipients:
		return invalidArgument("a mail receiver needs 1 to %d addresses, not %d", maxRecipients, len(s.To))
	case s.URLSecret != "":
		return invalidArgument("a mail receiver takes no URL")
	case s.User != "" && s.PasswordSecret == "":
		return invalidArgument("user %q needs a password: give the name of a secret with --password-secret", s.User)
	}

	if _, err := mail.ParseAddress(s.From); err != nil && s.From != "" {
		return invalidArgument("invalid mail address %q: give one such as 'Swarm <ops@example.org>'", s.From)
	}
	for _, address := range s.To {
		if a, err := mail.ParseAddress(address); err != nil || a.Address != address {
			return invalidArgument("invalid mail address %q: give one such as ops@example.org", address)
		}
	}

	return cmp.Or(checkSettings(s.SMTP, s.User, s.From), checkSettings(s.To...))
}

func checkAlertName(kind, name string) error {
	if len(name) > maxNameLength || !dnsName.MatchString(name) {
		return invalidArgument("invalid %s name %.80q: use up to %d letters and digits, with - or _ between them",
			kind, name, maxNameLength)
	}
	return nil
}

func checkAlertLevel(l AlertLevel) error {
	if l != "" && l != AlertWarning && l != AlertCritical {
		return invalidArgument("invalid level %q: choose warning or critical", l)
	}
	return nil
}

func checkPatterns(patterns ...string) error {
	for _, p := range patterns {
		if strings.ContainsAny(p, `[]?\|^$,; `) {
			return invalidArgument("invalid pattern %.80q: give one name, in which * matches any text", p)
		}
	}
	return checkSettings(patterns...)
}

func checkSettings(texts ...string) error {
	for _, text := range texts {
		if len(text) > maxAlertSetting || strings.ContainsFunc(text, unicode.IsControl) {
			return invalidArgument("invalid text %.80q: give one line of at most %d bytes", text, maxAlertSetting)
		}
	}
	return nil
}

// Subject names the receiver; see [SubjectOf].
func (r *Receiver) Subject() (name, stack string) { return r.Spec.Name, "" }

// Subject names the silence by what it covers; see [SubjectOf].
func (s *Silence) Subject() (name, stack string) { return s.Spec.Covered(), s.Spec.Stack }

// Covered describes the patterns, as in "rule node-down, node db*".
func (s *SilenceSpec) Covered() string {
	var parts []string
	add := func(kind, pattern string) {
		if pattern != "" {
			parts = append(parts, kind+" "+pattern)
		}
	}

	add("rule", s.Rule)
	add("stack", s.Stack)
	add("service", s.Service)
	add("node", s.Node)
	return strings.Join(parts, ", ")
}
