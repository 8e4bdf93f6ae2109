package management

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
)

const queueProblems = "problems"

// findingList returns the value of the attribute problems.
func findingList(found []problem.Finding) any {
	if len(found) == 0 {
		return nil
	}
	var list amqp.List
	for i := range found {
		f := &found[i]
		m := amqp.Map{{Key: "kind", Value: string(f.Kind)}, {Key: "severity", Value: f.Severity.String()}, {Key: "code", Value: f.Code},
			{Key: "text", Value: f.Text}, {Key: "remedy", Value: f.Remedy}}
		if c := f.Client; c != nil {
			m = append(m, amqp.Map{{Key: "router", Value: c.Router}, {Key: "connectionId", Value: identityOrNull(c.Connection)}, {Key: "user", Value: c.User}}...)
		}
		list = append(list, m)
	}
	return list
}

// hideForeignClients returns the value of problems for the tenant with that address space.
func hideForeignClients(value any, space string) any {
	list, _ := value.(amqp.List)
	for i, item := range list {
		m, _ := item.(amqp.Map)
		if user, named := m.Get("user"); named && isForeign(user, space) {
			kind, _ := m.Get("kind")
			text := problem.Kind(scalarText(kind)).Describe().Meaning + "; the client is outside your address space"
			list[i] = append(slices.DeleteFunc(m, func(e amqp.MapEntry) bool {
				return !slices.Contains([]any{"kind", "severity", "code", "remedy"}, e.Key)
			}), amqp.MapEntry{Key: "text", Value: text})
		}
	}
	return value
}

// accountMap returns the value of the attribute account.
func accountMap(a problem.Account) any {
	m := amqp.Map{{Key: "since", Value: timeOrNull(a.Since)}, {Key: "offered", Value: a.Offered}}
	for fate, n := range a.Counts {
		if n != 0 {
			m = append(m, amqp.MapEntry{Key: problem.Fates[fate].Key, Value: n})
		}
	}
	var drops amqp.Map
	for reason, n := range a.Drops {
		if n != 0 {
			drops = append(drops, amqp.MapEntry{Key: problem.DropReasons[reason].Key, Value: n})
		}
	}
	if drops != nil {
		m = append(m, amqp.MapEntry{Key: "drops", Value: drops})
	}
	if a.Offered == 0 && len(m) == 2 {
		return nil
	}
	return m
}
