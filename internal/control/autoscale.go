package control

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/visible"
)

// showEffectiveReplicas sets the replica count in out to the autoscaler's. A client that reads the service and sends
// it back with another change then leaves the count alone.
func showEffectiveReplicas(out *swarm.Service, svc *cluster.Service) {
	if m := out.Spec.Mode.Replicated; m != nil && cluster.Autoscales(&svc.Spec) {
		n := svc.Replicas()
		out.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &n}
	}
}

// omitsReplicas reports whether a spec, as its client has sent it, names no replica count.
func omitsReplicas(spec swarm.ServiceSpec) bool {
	return spec.Mode.Replicated == nil || spec.Mode.Replicated.Replicas == nil
}

// applyManualScale handles an update that changes the replica count of an autoscaled service: autoscaling continues
// from the new count. It returns a warning if the count had to be clamped to the bounds.
//
// isDeploy means that the spec comes from a file or a record, and not from a client that has read the autoscaler's
// count. Its own count then asks for nothing if it is the default, or the same as before.
func applyManualScale(s, old *cluster.Service, isDeploy bool, now time.Time) (warning string) {
	a, err := cluster.AutoscaleOf(&s.Spec)
	if err != nil || a == nil || s.Spec.Mode.Replicated == nil {
		s.Scale = nil
		return ""
	}

	requested := *s.Spec.Mode.Replicated.Replicas
	wasScaling := cluster.Autoscales(&old.Spec) && old.Replicas() > 0 && old.Spec.Mode.Replicated != nil
	isRepeated := wasScaling && reflect.DeepEqual(s.Spec.Mode, old.Spec.Mode)
	switch {
	case requested == 0:
		s.Scale = nil // autoscaling pauses until a user scales it up
		return ""
	case requested == old.Replicas():
		if wasScaling && s.Scale != nil && !isDeploy {
			s.Spec.Mode = old.Spec.Mode // for the next deploy to compare with
		}
		return ""
	case isDeploy && isRepeated:
		return ""
	case isDeploy && wasScaling && requested == 1:
		s.Scale = cmp.Or(s.Scale, &cluster.ScaleStatus{Replicas: old.Replicas()})
		return ""
	case isRepeated && s.Spec.Labels[cluster.LabelStack] != "" && !SameSpec(s.Spec, old.Spec):
		// Docker's `stack deploy` cannot be told from a `service update` that also scales.
		return fmt.Sprintf("service %s keeps its autoscaler's %d replicas: change that with 'shoal service scale'",
			s.Spec.Name, old.Replicas())
	}

	n := min(max(requested, a.Min), a.Max)
	if s.Scale == nil {
		s.Scale = &cluster.ScaleStatus{Replicas: old.Replicas()}
	}

	s.Scale.RecordWanted(n, now, max(a.UpWindow, a.DownWindow))
	s.Scale.SetReplicas(n, now, "scaled by hand")
	if n != requested {
		return fmt.Sprintf("replicas %d is outside the range %d (label %s) to %d (label %s): the service has %d",
			requested, a.Min, cluster.LabelScaleMin, a.Max, cluster.LabelScaleMax, n)
	}

	return ""
}

// Autoscale returns a service's autoscaling status, or InvalidArgument if it is scaled manually.
func (c *Control) Autoscale(ctx context.Context, ref string) (*shoalapi.ServiceScale, error) {
	_, s, err := readVisible(ctx, c, "service", ref, serviceName)
	if err != nil {
		return nil, err
	}

	out, err := ScaleOf(s)
	return visible.Public(visible.To(ctx), out), err
}

// ScaleOf returns a service's autoscaling status, or InvalidArgument if it is scaled manually.
func ScaleOf(s *cluster.Service) (*shoalapi.ServiceScale, error) {
	a, err := cluster.AutoscaleOf(&s.Spec)
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, invalidArgument("service %s is scaled by hand (it has no label %s)",
			s.Spec.Name, cluster.LabelScaleMax)
	}

	out := &shoalapi.ServiceScale{
		ServiceID:   s.ID,
		ServiceName: s.Spec.Name,
		Min:         a.Min,
		Max:         a.Max,
		CPU:         a.CPU,
		Memory:      a.Memory,
		Connections: a.Connections,
		UpWindow:    a.UpWindow.String(),
		DownWindow:  a.DownWindow.String(),
		Tolerance:   a.Tolerance,
		Replicas:    s.Replicas(),
		Decisions:   []cluster.ScaleDecision{},
	}
	if st := s.Scale; st != nil {
		out.ChangedAt = st.ChangedAt
		out.Decisions = append(out.Decisions, st.Decisions...)
		if n := len(st.Wanted); n > 0 {
			out.Wanted = st.Wanted[n-1].Replicas
		}
	}

	return out, nil
}
