package cluster

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// LabelAlert, with the value "off", exempts a service or a node from all alert rules.
const LabelAlert = "shoal.alert"

// AlertLevel is the urgency of an alert.
type AlertLevel string

// The values of AlertLevel.
const (
	AlertWarning  AlertLevel = "warning"
	AlertCritical AlertLevel = "critical"
)

// Reaches reports whether l is at least as urgent as other. The empty level is the lowest.
func (l AlertLevel) Reaches(other AlertLevel) bool {
	return l == other || l == AlertCritical || other == ""
}

// AlertSubject names the record that an alert is about.
type AlertSubject struct {
	Kind  Kind
	ID    string
	Name  string
	Stack string `json:",omitempty"`
}

// AlertInfo describes one period in which a rule held for a subject. Its times are swarm time.
type AlertInfo struct {
	ID      string
	Rule    string
	Subject AlertSubject
	Level   AlertLevel
	// What states the problem in a line. Why gives its cause or the way out, if known.
	What string
	Why  string `json:",omitempty"`
	// Since is when the rule began to hold. The alert is pending until FiredAt.
	Since   time.Time `json:"Since,omitzero"`
	FiredAt time.Time `json:"FiredAt,omitzero"`
	// EndedAt is when the rule stopped holding. It is reset if the rule holds again before ClearedAt.
	EndedAt   time.Time `json:"EndedAt,omitzero"`
	ClearedAt time.Time `json:"ClearedAt,omitzero"`
	// Outcome says how a cleared alert ended, such as "web has 3 of 3 tasks again".
	Outcome string `json:",omitempty"`
}

// Cleared reports whether the alert is over.
func (a *AlertInfo) Cleared() bool { return !a.ClearedAt.IsZero() }

// Firing reports whether the alert is neither pending nor cleared.
func (a *AlertInfo) Firing() bool { return !a.FiredAt.IsZero() && !a.Cleared() }

// Rank orders alerts by urgency: critical, warning, pending, cleared.
func (a *AlertInfo) Rank() int {
	switch {
	case a.Firing() && a.Level == AlertCritical:
		return 0
	case a.Firing():
		return 1
	case !a.Cleared():
		return 2
	}
	return 3
}

// Alert is the record of a pending, firing or cleared alert. It has no state part.
type Alert struct {
	AlertInfo
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	// Notified holds the highest level of which each receiver was notified, by the receiver's ID.
	Notified map[string]AlertLevel `json:",omitempty"`
	// RepeatedAt is when a critical alert was last sent again.
	RepeatedAt time.Time `json:"RepeatedAt,omitzero"`
	// Causes lists the faults that the alert has had, such as a lack of space and then of inodes.
	Causes []string `json:",omitempty"`
}

// AlertRepeatInterval is how often receivers are notified again while a critical alert fires.
const AlertRepeatInterval = 24 * time.Hour

// AlertRuleSpec holds the settings of a rule.
type AlertRuleSpec struct {
	Name string
	Off  bool `json:",omitempty"`
	// For is how long the rule must hold before its alert fires.
	For   time.Duration
	Level AlertLevel
	// A user's rule has either Service or Node, a name in which * matches any text, and either Above or Below, such
	// as "cpu=1.5" or "memory=2G". A built-in rule has none of them.
	Service string `json:",omitempty"`
	Node    string `json:",omitempty"`
	Above   string `json:",omitempty"`
	Below   string `json:",omitempty"`
}

// AlertRule holds a user's rule, or the changed settings of a built-in one. Its key is its name. It has no state part.
type AlertRule struct {
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	Spec         AlertRuleSpec
}

// ReceiverType selects how a receiver is notified.
type ReceiverType string

// The values of ReceiverType.
const (
	ReceiverWebhook   ReceiverType = "webhook" // Alertmanager's JSON
	ReceiverSlack     ReceiverType = "slack"
	ReceiverMail      ReceiverType = "mail"
	ReceiverHeartbeat ReceiverType = "heartbeat" // gets no alerts, but a request every minute
)

// ReceiverSpec holds the settings of a receiver. It refers to secrets by name, so that a rotation applies at once.
type ReceiverSpec struct {
	Name string
	Type ReceiverType
	// URLSecret holds the URL, for all types but mail.
	URLSecret string `json:",omitempty"`
	// CACert, in PEM, replaces the host's roots for reaching the server.
	CACert string `json:",omitempty"`

	// These are for mail. See [ParseMailServer] for SMTP. From defaults to the first of To, and User to From.
	To             []string `json:",omitempty"`
	From           string   `json:",omitempty"`
	SMTP           string   `json:",omitempty"`
	User           string   `json:",omitempty"`
	PasswordSecret string   `json:",omitempty"`

	// Stack, a name in which * matches any text, and Level, the lowest, narrow the alerts that the receiver gets.
	Stack string     `json:",omitempty"`
	Level AlertLevel `json:",omitempty"`
}

// Receiver is a destination of notices. Delivery is its state part.
type Receiver struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	Spec         ReceiverSpec
	Delivery     Delivery
}

// Delivery holds the outcome of the latest attempts to reach a receiver.
type Delivery struct {
	// SentAt is the time of the latest success or, for a heartbeat, of the first in a row.
	SentAt time.Time `json:"SentAt,omitzero"`
	// Problem is why the latest attempt failed, or "" if it succeeded.
	Problem string `json:",omitempty"`
}

// SilenceSpec selects the alerts that match all of its patterns. In these, * matches any text.
type SilenceSpec struct {
	Rule    string `json:",omitempty"`
	Stack   string `json:",omitempty"`
	Service string `json:",omitempty"`
	Node    string `json:",omitempty"`
	For     time.Duration
	Why     string `json:",omitempty"`
}

// Silence holds back the notices of some alerts for a time. It has no state part.
type Silence struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	Spec         SilenceSpec
	Until        time.Time
	// HeedsCase makes Spec.Stack match as the role of its author does.
	HeedsCase bool `json:",omitempty"`
}

// Notice is a message that has yet to reach a receiver. It is deleted once it has. It has no state part.
type Notice struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	ReceiverID   string
	// Sequence orders the notices of a receiver.
	Sequence uint64
	// Alerts holds the alerts that fired or cleared, as they were then.
	Alerts []AlertInfo
	// Claimed is true while a leader may be sending the notice.
	Claimed bool `json:",omitempty"`
	// Failures counts the failed attempts. There is no further one before RetryAt.
	Failures int       `json:",omitempty"`
	RetryAt  time.Time `json:"RetryAt,omitzero"`
}

func (*Alert) Kind() Kind                 { return KindAlert }
func (a *Alert) Key() string              { return a.ID }
func (a *Alert) GetMeta() *swarm.Meta     { return &a.Meta }
func (a *Alert) GetStateVersion() *uint64 { return &a.StateVersion }
func (a *Alert) Clone() Object            { return deepCopy(a) }
func (*Alert) MergeState(Object)          {}

func (*AlertRule) Kind() Kind                 { return KindAlertRule }
func (r *AlertRule) Key() string              { return r.Spec.Name }
func (r *AlertRule) GetMeta() *swarm.Meta     { return &r.Meta }
func (r *AlertRule) GetStateVersion() *uint64 { return &r.StateVersion }
func (r *AlertRule) Clone() Object            { return deepCopy(r) }
func (*AlertRule) MergeState(Object)          {}

func (*Receiver) Kind() Kind                 { return KindReceiver }
func (r *Receiver) Key() string              { return r.ID }
func (r *Receiver) GetMeta() *swarm.Meta     { return &r.Meta }
func (r *Receiver) GetStateVersion() *uint64 { return &r.StateVersion }
func (r *Receiver) Clone() Object            { return deepCopy(r) }
func (r *Receiver) MergeState(from Object)   { r.Delivery = from.(*Receiver).Delivery }

func (*Silence) Kind() Kind                 { return KindSilence }
func (s *Silence) Key() string              { return s.ID }
func (s *Silence) GetMeta() *swarm.Meta     { return &s.Meta }
func (s *Silence) GetStateVersion() *uint64 { return &s.StateVersion }
func (s *Silence) Clone() Object            { return deepCopy(s) }
func (*Silence) MergeState(Object)          {}

func (*Notice) Kind() Kind                 { return KindNotice }
func (n *Notice) Key() string              { return n.ID }
func (n *Notice) GetMeta() *swarm.Meta     { return &n.Meta }
func (n *Notice) GetStateVersion() *uint64 { return &n.StateVersion }
func (n *Notice) Clone() Object            { return deepCopy(n) }
func (*Notice) MergeState(Object)          {}

// AlertList is the API's list of alerts: firing, pending, then cleared ones, the most urgent and newest first.
type AlertList struct {
	Now    time.Time
	Alerts []AlertStatus
	// Warnings say why the list is incomplete or out of date.
	Warnings []string `json:",omitempty"`
}

// Reminder is maintenance that is due but not urgent, such as a reboot. Receivers are not notified of it.
type Reminder struct {
	// Topic is "alerts", "heartbeat", "reboot", "release", "root CAs" or "expiry".
	Topic string
	// Text says what is due, and why.
	Text string
	// Command does the maintenance, or explains how to do it.
	Command string
}

// AlertStatus is the API's description of an alert.
type AlertStatus struct {
	AlertInfo
	// SilencedBy is the ID of a silence that covers the alert.
	SilencedBy string `json:",omitempty"`
}

// AlertRuleStatus is the API's description of a rule.
type AlertRuleStatus struct {
	Spec    AlertRuleSpec
	BuiltIn bool
	// Condition says in words when the rule holds.
	Condition string
	// Warning is set if the rule's service or node does not exist.
	Warning string `json:",omitempty"`
}

// ReceiverStatus is the API's description of a receiver.
type ReceiverStatus struct {
	ID       string
	Spec     ReceiverSpec
	Delivery Delivery
	// Queued counts the notices that have yet to reach it.
	Queued int
	// Warning is set if the receiver's stack does not exist, or if its heartbeat is paused.
	Warning string `json:",omitempty"`
}

// ReceiverTest is the outcome of a test message. Either Response, such as "200 OK", or Problem is set.
type ReceiverTest struct {
	Response string `json:",omitempty"`
	Problem  string `json:",omitempty"`
	Took     time.Duration
}
