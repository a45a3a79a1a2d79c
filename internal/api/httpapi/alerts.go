package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Alerts lists alerts and manages their settings. Errors are as for [Control].
type Alerts interface {
	Alerts(ctx context.Context, withCleared bool) (*cluster.AlertList, error)
	Reminders(ctx context.Context) ([]cluster.Reminder, error)

	AlertRules(ctx context.Context) ([]cluster.AlertRuleStatus, error)
	CreateAlertRule(ctx context.Context, spec cluster.AlertRuleSpec) (id string, err error)
	UpdateAlertRule(ctx context.Context, name string, spec cluster.AlertRuleSpec) error
	// RemoveAlertRule resets a built-in rule instead of removing it.
	RemoveAlertRule(ctx context.Context, name string) error

	Receivers(ctx context.Context) ([]cluster.ReceiverStatus, error)
	CreateReceiver(ctx context.Context, spec cluster.ReceiverSpec) (id string, err error)
	UpdateReceiver(ctx context.Context, ref string, spec cluster.ReceiverSpec) error
	RemoveReceiver(ctx context.Context, ref string) error
	// TestReceiver sends a test message. A failed delivery is a result, not an error.
	TestReceiver(ctx context.Context, ref string) (*cluster.ReceiverTest, error)

	Silences(ctx context.Context) ([]cluster.Silence, error)
	CreateSilence(ctx context.Context, spec cluster.SilenceSpec) (id string, err error)
	RemoveSilence(ctx context.Context, ref string) error
}

func (a *api) alertRoutes() []route {
	b, with := a.Alerts, requireBackend(a.Alerts != nil, "alerts")
	return []route{
		get(shoalapi.PathAlerts, with(a.listAlerts)).
			describe("listAlerts", "Lists the alerts").
			query(boolParam("all", "Adds the cleared alerts")).
			returns(cluster.AlertList{}),
		get(shoalapi.PathReminders, with(listAlertSettings(b, Alerts.Reminders))).
			describe("listReminders", "Lists the maintenance that is due").
			returns([]cluster.Reminder{}),

		get(shoalapi.PathRules, with(listAlertSettings(b, Alerts.AlertRules))).
			describe("listAlertRules", "Lists the alert rules").
			returns([]cluster.AlertRuleStatus{}),
		post(shoalapi.PathRules, with(createAlertSetting(b, Alerts.CreateAlertRule))).onLeader().previewable().
			describe("createAlertRule", "Creates an alert rule").
			takes(cluster.AlertRuleSpec{}).returns(shoalapi.Created{}),
		post(shoalapi.PathRuleUpdate, with(serveChangeFor(b, Alerts.UpdateAlertRule))).onLeader().previewable().
			describe("updateAlertRule", "Replaces an alert rule's spec").
			takes(cluster.AlertRuleSpec{}),
		del(shoalapi.PathRule, with(serveActionFor(b, Alerts.RemoveAlertRule))).onLeader().previewable().
			describe("removeAlertRule", "Removes your own rule, or resets a built-in rule"),

		get(shoalapi.PathReceivers, with(listAlertSettings(b, Alerts.Receivers))).
			describe("listReceivers", "Lists the receivers of alerts").
			returns([]cluster.ReceiverStatus{}),
		post(shoalapi.PathReceivers, with(createAlertSetting(b, Alerts.CreateReceiver))).onLeader().previewable().
			describe("createReceiver", "Creates a receiver").
			takes(cluster.ReceiverSpec{}).returns(shoalapi.Created{}),
		post(shoalapi.PathReceiverUpdate, with(serveChangeFor(b, Alerts.UpdateReceiver))).onLeader().previewable().
			describe("updateReceiver", "Replaces a receiver's spec").
			takes(cluster.ReceiverSpec{}),
		post(shoalapi.PathReceiverTest, with(serveResultFor(a.Alerts, Alerts.TestReceiver))).onLeader().previewable().
			describe("testReceiver", "Sends a test message. The result has `Response` or `Problem`").
			returns(cluster.ReceiverTest{}),
		del(shoalapi.PathReceiver, with(serveActionFor(b, Alerts.RemoveReceiver))).onLeader().previewable().
			describe("removeReceiver", "Removes a receiver"),

		get(shoalapi.PathSilences, with(listAlertSettings(b, Alerts.Silences))).
			describe("listSilences", "Lists the silences").
			returns([]cluster.Silence{}),
		post(shoalapi.PathSilences, with(createAlertSetting(b, Alerts.CreateSilence))).onLeader().previewable().
			describe("createSilence", "Creates a silence").
			takes(cluster.SilenceSpec{}).returns(shoalapi.Created{}),
		del(shoalapi.PathSilence, with(serveActionFor(b, Alerts.RemoveSilence))).onLeader().previewable().
			describe("removeSilence", "Ends a silence"),
	}
}

func (a *api) listAlerts(c *call) error {
	list, err := a.Alerts.Alerts(c.Context(), c.queryBool("all"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, list)
}

func listAlertSettings[T any](b Alerts, list func(Alerts, context.Context) ([]T, error)) handlerFunc {
	return func(c *call) error {
		all, err := list(b, c.Context())
		if err != nil {
			return err
		}
		return c.writeJSONList(elements(all))
	}
}

func createAlertSetting[Spec any](b Alerts, create func(Alerts, context.Context, Spec) (string, error)) handlerFunc {
	return func(c *call) error {
		var spec Spec
		if err := c.readJSON(&spec); err != nil {
			return err
		}

		id, err := create(b, c.Context(), spec)
		if err != nil {
			return err
		}
		return c.writeJSON(http.StatusOK, shoalapi.Created{ID: id})
	}
}
