package aws

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/route53"
	"github.com/aws/aws-sdk-go-v2/service/route53/types"

	"shoal.dev/shoal/internal/edge/dnszone"
)

// hostedZone implements [dnszone.Tracker].
type hostedZone struct {
	client *Client
	name   string
	id     string // may be empty
}

// Zone returns the hosted zone with this ID or, if that is empty, the public one with this name.
func (c *Client) Zone(name, id string) dnszone.Tracker { return hostedZone{c, name, id} }

func (z hostedZone) findID(ctx context.Context) (string, error) {
	if z.id != "" {
		return z.id, nil
	}
	if id, ok := z.client.zoneIDs.Load(z.name); ok {
		return id.(string), nil
	}

	out, err := z.client.route53.ListHostedZonesByName(ctx, &route53.ListHostedZonesByNameInput{DNSName: &z.name})
	if err != nil {
		return "", err
	}

	zones := slices.DeleteFunc(out.HostedZones, func(h types.HostedZone) bool {
		return plainName(h.Name) != z.name || h.Config != nil && h.Config.PrivateZone
	})
	if len(zones) != 1 {
		return "", fmt.Errorf("%d public hosted zones are named %s: give a zone's ID with --server", len(zones), z.name)
	}

	id := aws.ToString(zones[0].Id)
	z.client.zoneIDs.Store(z.name, id)
	return id, nil
}

// plainName converts a name in a response to the form of [dnszone.Key].
func plainName(name *string) string {
	return strings.Replace(strings.TrimSuffix(aws.ToString(name), "."), `\052`, "*", 1)
}

// Read takes all the names that it can from each page, since an account may make only five a second.
func (z hostedZone) Read(ctx context.Context, keys []dnszone.Key) (sets []dnszone.Set, _ error) {
	byName := map[string][]types.ResourceRecordSet{}
	for _, key := range keys {
		if _, ok := byName[key.Name]; !ok {
			page, err := z.listRecords(ctx, key.Name)
			if err != nil {
				return nil, err
			}

			maps.Copy(byName, page)
		}

		set, err := findSet(byName[key.Name], key)
		if err != nil {
			return nil, err
		}

		sets = append(sets, set)
	}

	return sets, nil
}

// listRecords returns the record sets of name, and of the later names that are complete on the same page.
func (z hostedZone) listRecords(ctx context.Context, name string) (map[string][]types.ResourceRecordSet, error) {
	id, err := z.findID(ctx)
	if err != nil {
		return nil, err
	}

	out, err := z.client.route53.ListResourceRecordSets(ctx, &route53.ListResourceRecordSetsInput{
		HostedZoneId:    &id,
		StartRecordName: new(strings.Replace(name, "*", `\052`, 1)),
	})
	if hasCode(err, "NoSuchHostedZone") {
		z.client.zoneIDs.Delete(z.name)
	}
	if err != nil {
		return nil, err
	}

	page := map[string][]types.ResourceRecordSet{name: nil}
	for _, r := range out.ResourceRecordSets {
		if owner := plainName(r.Name); owner == name || owner != plainName(out.NextRecordName) {
			page[owner] = append(page[owner], r)
		}
	}

	return page, nil
}

func findSet(records []types.ResourceRecordSet, key dnszone.Key) (dnszone.Set, error) {
	set := dnszone.Set{Key: key}
	for _, r := range records {
		if string(r.Type) != string(key.Type) {
			continue
		}
		if r.AliasTarget != nil || r.SetIdentifier != nil {
			return set, fmt.Errorf("record %s %s is an alias or has a routing policy: delete it, or use another name",
				key.Name, key.Type)
		}

		set.TTL = uint32(aws.ToInt64(r.TTL))
		for _, record := range r.ResourceRecords {
			// Escapes and inner quotes stay, so that another writer's text is written back as it was.
			value := strings.TrimPrefix(aws.ToString(record.Value), `"`)
			set.Values = append(set.Values, strings.TrimSuffix(value, `"`))
		}
	}

	slices.Sort(set.Values)
	return set, nil
}

func (z hostedZone) Apply(ctx context.Context, changes []dnszone.Change) error {
	_, err := z.ApplyTracked(ctx, changes)
	return err
}

// ApplyTracked deletes exactly what was read and creates the new sets, in one batch. Route 53 refuses the whole batch
// if another writer was faster.
func (z hostedZone) ApplyTracked(ctx context.Context, changes []dnszone.Change) (string, error) {
	id, err := z.findID(ctx)
	if err != nil {
		return "", err
	}

	var batch []types.Change
	for _, c := range changes {
		batch = appendChange(batch, types.ChangeActionDelete, c.Old)
		batch = appendChange(batch, types.ChangeActionCreate, c.New)
	}

	out, err := z.client.route53.ChangeResourceRecordSets(ctx, &route53.ChangeResourceRecordSetsInput{
		HostedZoneId: &id,
		ChangeBatch:  &types.ChangeBatch{Changes: batch},
	})
	invalid, ok := errors.AsType[*types.InvalidChangeBatch](err)
	switch {
	case err == nil && out.ChangeInfo != nil:
		return aws.ToString(out.ChangeInfo.Id), nil
	case !ok:
		return "", err
	case dnszone.IsStale(ctx, z, changes):
		return "", dnszone.ErrConflict
	}

	reason := cmp.Or(strings.Join(invalid.Messages, "; "), invalid.ErrorMessage())
	return "", fmt.Errorf("the hosted zone refuses the change: %s", reason)
}

func (z hostedZone) InSync(ctx context.Context, id string) (bool, error) {
	out, err := z.client.route53.GetChange(ctx, &route53.GetChangeInput{Id: &id})
	if hasCode(err, "AccessDenied") {
		return false, fmt.Errorf("%w: allow route53:GetChange in the managers' role", err)
	}
	return err == nil && out.ChangeInfo != nil && out.ChangeInfo.Status == types.ChangeStatusInsync, err
}

func appendChange(batch []types.Change, action types.ChangeAction, set dnszone.Set) []types.Change {
	if len(set.Values) == 0 {
		return batch
	}

	records := &types.ResourceRecordSet{Name: &set.Name, Type: types.RRType(set.Type), TTL: new(int64(set.TTL))}
	for _, value := range set.Values {
		if set.Type == dnszone.TXT {
			value = `"` + value + `"`
		}

		records.ResourceRecords = append(records.ResourceRecords, types.ResourceRecord{Value: &value})
	}

	return append(batch, types.Change{Action: action, ResourceRecordSet: records})
}
