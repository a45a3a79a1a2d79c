package acme

import (
	"context"
	"errors"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// adviceInterval is how often the authority is asked when to renew (RFC 9773). It moves the date before it revokes.
	adviceInterval = 6 * time.Hour
	// A name that does not lead to the edge is checked again after a delay that doubles within these bounds.
	minProbeDelay = time.Second
	maxProbeDelay = time.Minute
)

// retryDelays holds the backoff after consecutive failed orders. Let's Encrypt allows five failures an hour.
var retryDelays = []time.Duration{time.Minute, 10 * time.Minute, time.Hour, 6 * time.Hour, 24 * time.Hour}

// nextOrder returns when to order a certificate from ca. Any past time means now.
func nextOrder(cert *cluster.Certificate, ca string) time.Time {
	if cert.CA == ca && cert.RenewAt.After(cert.RetryAt) {
		return cert.RenewAt
	}
	return cert.RetryAt
}

// recordFailure notes a failed order in cert. The old certificate keeps serving.
func recordFailure(cert *cluster.Certificate, err error, now time.Time) {
	cert.Challenge = httproute.Challenge{}
	cert.Problem = explainOrderError(err)
	if postponed, ok := errors.AsType[postponedError](err); ok { // no fault of the name
		cert.RetryAt = now.Add(postponed.delay)
		return
	}

	delay := retryDelays[min(cert.Failures, len(retryDelays)-1)]
	if cert.Issued() { // do not sleep through the expiry
		delay = min(delay, max(time.Hour, cert.NotAfter.Sub(now)/4))
	}

	cert.Failures++
	cert.RetryAt = now.Add(delay)
}

// maintain keeps one host's certificate valid until ctx is done.
func (is *issuer) maintain(ctx context.Context, host string) {
	var advisedAt time.Time
	backoff := wait.NewBackoff(minProbeDelay, maxProbeDelay)

	for ctx.Err() == nil {
		cert, now := recordOf(is.Store.Snapshot(), host), is.Store.WallClock()
		delay := nextOrder(cert, is.settings.Spec.CA).Sub(now)

		var err error
		switch {
		case delay <= 0:
			err = is.obtain(ctx, cert)
			delay = backoff.NextBackOff()
		case cert.CA == is.settings.Spec.CA && now.Sub(advisedAt).Abs() > adviceInterval:
			err = is.followAdvice(ctx, cert)
			delay = 0
			advisedAt = now
		}

		if err != nil && ctx.Err() == nil {
			is.Log.Warn("cannot update a certificate's record", "host", host, "error", err)
		}

		_ = wait.Sleep(ctx, min(delay, clockInterval))
	}
}

// obtain makes one attempt to get a certificate and records the outcome. It returns only errors of the store.
func (is *issuer) obtain(ctx context.Context, old *cluster.Certificate) error {
	host := old.ID
	is.waitForEdges(ctx, is.settings.Version.Index)

	solvers, probeErr := is.chooseSolvers(ctx, host)
	if ctx.Err() != nil {
		return nil
	}
	if probeErr != nil {
		_, err := is.editRecord(ctx, host, func(c *cluster.Certificate) { c.Problem = probeErr.Error() })
		return err
	}

	issued, orderErr := is.order(ctx, old, solvers)
	if orderErr != nil {
		if ctx.Err() != nil {
			return nil
		}

		is.Log.Warn("cannot obtain a certificate", "host", host, "error", orderErr)
		return is.saveOutcome(ctx, host, func(c *cluster.Certificate) {
			recordFailure(c, orderErr, is.Store.WallClock())
		})
	}

	is.Log.Info("obtained a certificate", "host", host, "expires", issued.NotAfter)
	return is.saveOutcome(ctx, host, func(c *cluster.Certificate) {
		issued.Meta = c.Meta
		*c = *issued
	})
}

// saveOutcome records the outcome of an order. It tries until ctx is done, because a lost outcome means another order,
// and Let's Encrypt issues a name's certificate only five times a week.
func (is *issuer) saveOutcome(ctx context.Context, host string, edit func(*cluster.Certificate)) error {
	backoff := wait.NewBackoff(minProbeDelay, maxProbeDelay)
	for {
		_, err := is.editRecord(context.WithoutCancel(ctx), host, edit)
		if err == nil || ctx.Err() != nil {
			return err
		}

		delay := backoff.NextBackOff()
		is.Log.Warn("cannot record the outcome of an order", "host", host, "error", err, "again", delay)
		_ = wait.Sleep(ctx, delay)
	}
}

// followAdvice moves the renewal into the window that the authority suggests. Without advice, the date stands.
func (is *issuer) followAdvice(ctx context.Context, cert *cluster.Certificate) error {
	info, err := is.fetchAdvice(ctx, cert)
	if err != nil {
		is.Log.Debug("no renewal advice", "host", cert.ID, "error", err)
		return nil
	}

	inWindow := cert.RenewAt.After(info.SuggestedWindow.Start) && cert.RenewAt.Before(info.SuggestedWindow.End)
	if inWindow || info.SelectedTime.After(cert.NotAfter) {
		return nil
	}

	_, err = is.editRecord(ctx, cert.ID, func(c *cluster.Certificate) { c.RenewAt = info.SelectedTime })
	return err
}
