// Package sections decides between the configuration file and a broker's store. Both define queues, topics, subscriptions, replication
// sources and bridges, and a request may have changed the store since the file was written. The rules are those of
// docs/reference/details/configuration-rules.md:
//
//   - A section is applied when it is new or edited, by a reload ([Plan.Edit]) or by a broker's start or new leader ([Plan.Start]).
//     Otherwise the store decides.
//   - A section that has failed is tried again, until a request changes its queue ([Plan.Retry]).
//   - A section of the network's shared file is not applied if the store's text supersedes its text (shared.go).
//   - No step leaves a queue without its dead-letter or expiry address ([Order], [PlanRemovals]).
//
// The store keeps a record of the applied sections, which is all that a later process or leader knows of them. A [Plan] reads that
// record, and returns steps. The agent runs the steps, reports their results, and stores [Plan.Record].
package sections
