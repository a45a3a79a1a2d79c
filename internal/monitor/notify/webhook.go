package notify

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// webhook is version 4 of the JSON that Prometheus Alertmanager posts.
type webhook struct {
	Version           string            `json:"version"`
	GroupKey          string            `json:"groupKey"`
	TruncatedAlerts   int               `json:"truncatedAlerts"`
	Status            string            `json:"status"`
	Receiver          string            `json:"receiver"`
	GroupLabels       map[string]string `json:"groupLabels"`
	CommonLabels      map[string]string `json:"commonLabels"`
	CommonAnnotations map[string]string `json:"commonAnnotations"`
	ExternalURL       string            `json:"externalURL"`
	Alerts            []webhookAlert    `json:"alerts"`
}

type webhookAlert struct {
	Status       string            `json:"status"`
	Labels       map[string]string `json:"labels"`
	Annotations  map[string]string `json:"annotations"`
	StartsAt     time.Time         `json:"startsAt"`
	EndsAt       time.Time         `json:"endsAt"`
	GeneratorURL string            `json:"generatorURL"`
	Fingerprint  string            `json:"fingerprint"`
}

func newWebhook(m *message) *webhook {
	w := &webhook{Version: "4", Receiver: m.receiver.Name, GroupLabels: map[string]string{"swarm": m.swarmID}}
	for _, a := range m.byUrgency() {
		w.Alerts = append(w.Alerts, newWebhookAlert(m.swarmID, a))
	}

	first := w.Alerts[0]
	w.Status = first.Status
	w.TruncatedAlerts = m.omitted
	w.CommonLabels, w.CommonAnnotations = maps.Clone(first.Labels), maps.Clone(first.Annotations)

	var fingerprints []string
	for _, a := range w.Alerts {
		fingerprints = append(fingerprints, a.Fingerprint)
		maps.DeleteFunc(w.CommonLabels, func(k, v string) bool { return a.Labels[k] != v })
		maps.DeleteFunc(w.CommonAnnotations, func(k, v string) bool { return a.Annotations[k] != v })
	}

	// Some tools close an incident when its group is resolved. With this key, that never hides an alert that fires.
	slices.Sort(fingerprints)
	w.GroupKey = fingerprint(fingerprints...)
	return w
}

func newWebhookAlert(swarmID string, a cluster.AlertInfo) webhookAlert {
	out := webhookAlert{
		Status: "firing",
		Labels: map[string]string{
			"alertname": a.Rule,
			"severity":  string(a.Level),
			"swarm":     swarmID,
			"kind":      string(a.Subject.Kind),
			"subject":   a.Subject.Name,
		},
		Annotations: map[string]string{"summary": a.What, "description": a.Why},
		StartsAt:    a.Since,
		Fingerprint: fingerprint(swarmID, a.Rule, a.Subject.ID),
	}
	if a.Subject.Stack != "" {
		out.Labels["stack"] = a.Subject.Stack
	}
	if a.Cleared() {
		out.Status, out.EndsAt = "resolved", a.EndedAt
		out.Annotations["outcome"] = a.Outcome
	}

	return out
}

func fingerprint(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hex.EncodeToString(sum[:8])
}
