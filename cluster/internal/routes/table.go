// Package routes says who may use each of Shepherd's own routes on a server's API port, and enforces that.
//
// The table in this file is the only such list. A part of the server adds its handlers to a Mux, which refuses a path
// without a row, and lets no other caller reach the handler. The routes on links need no rows: only servers can open a link.
package routes

import (
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Who is a kind of caller.
type Who int

const (
	// JoinToken is a machine with a valid join token.
	JoinToken Who = iota + 1
	// Server has a server's certificate.
	Server
	// Node has a valid agent certificate that is not revoked.
	Node
	// NodeKey has an agent certificate of any date. The handler checks whether the key still holds the node's name.
	NodeKey
	// AdminCertificate has an administrator certificate. Whatever leads to the cluster's keys or join tokens needs one.
	AdminCertificate
	// Administrator is an AdminCertificate, or a user with the role cluster-admin.
	Administrator
	// NodeOrAdministrator is either of those.
	NodeOrAdministrator
	// AdminCertificateOrRBAC is also a user whom RBAC permits a GET of the path. Only the user's request goes through
	// the API, because the administrator's must work while the API is overloaded.
	AdminCertificateOrRBAC
	// RBAC is whoever RBAC permits the path. The API authorizes the request.
	RBAC
	// Authenticated is whoever the API has authenticated. The API's handler asks RBAC for each part of the response.
	Authenticated
)

// Rule is a row of the table. It holds for all methods.
type Rule struct {
	Who Who
	// Leaderless routes must respond at once without a leader. Before all others, a server catches up with the leader,
	// so that it refuses a revoked administrator certificate.
	Leaderless bool
	// Audited routes are in the audit log also when they succeed and no administrator changes anything.
	Audited bool
	// refusal is sent with the status 401 to all whom the Guard refuses. If it is "", the Guard's own error is sent.
	refusal string
}

// NeedsCertificate is the refusal of what the role cluster-admin does not allow.
const NeedsCertificate = needsAdmin + ": the backups' passphrase and downloads of backups need a server's admin.kubeconfig"

const (
	needsAdmin = "an administrator certificate is required"
	needsAgent = "a valid agent certificate is required"
	needsNode  = needsAgent + "; if this machine's Node was deleted, it must join again with a join token and a new key"
)

// table has the paths below wire.PathPrefix. One that ends with a slash stands for all below it.
var table = map[string]Rule{
	"join": {Who: JoinToken, Audited: true},

	"members":   {Who: Server},
	"standing":  {Who: Server},
	"clone":     {Who: Server},
	"server-ca": {Who: Server},
	"repair/":   {Who: Server},

	"renew":         {Who: NodeKey},
	"node-ca":       {Who: NodeKey},
	"credential":    {Who: NodeKey},
	"heartbeat":     {Who: Node, refusal: needsNode},
	"volume-tasks":  {Who: Node, refusal: needsAgent},
	"volume-relay/": {Who: Node, refusal: needsAgent},

	"servers": {Who: NodeOrAdministrator, Leaderless: true, refusal: "an agent or administrator certificate is required"},

	"rotate-token":            {Who: AdminCertificate},
	"rotate-admin":            {Who: AdminCertificate},
	"rotate-ca":               {Who: AdminCertificate},
	"admin-certificate":       {Who: AdminCertificate},
	"reassign-node":           {Who: AdminCertificate},
	"rotate-key":              {Who: AdminCertificate, refusal: needsAdmin},
	"backup":                  {Who: AdminCertificate, Audited: true, refusal: NeedsCertificate},
	"backup/file":             {Who: AdminCertificate, Audited: true, refusal: NeedsCertificate},
	"backup/passphrase":       {Who: AdminCertificate, Audited: true, refusal: NeedsCertificate},
	"backup/passphrase/saved": {Who: AdminCertificate, refusal: NeedsCertificate},
	"volume-backups/read/":    {Who: AdminCertificate, refusal: NeedsCertificate},

	"remove":                 {Who: Administrator},
	"promote":                {Who: Administrator},
	"transfer":               {Who: Administrator, refusal: needsAdmin},
	"meet":                   {Who: Administrator, Leaderless: true, refusal: needsAdmin},
	"backup/schedule":        {Who: Administrator, refusal: needsAdmin}, // choosing the passphrase needs the certificate
	"imported-images":        {Who: Administrator, refusal: needsAdmin},
	"imported-images/copy":   {Who: Administrator, refusal: needsAdmin},
	"volume-backups":         {Who: Administrator, refusal: needsAdmin},
	"volume-backups/catalog": {Who: Administrator, refusal: needsAdmin},
	"volume-backups/now":     {Who: Administrator, refusal: needsAdmin},
	"volume-backups/restore": {Who: Administrator, refusal: needsAdmin},
	"volume-backups/forget":  {Who: Administrator, refusal: needsAdmin},
	"notifications":          {Who: Administrator, refusal: needsAdmin},
	"notifications/add":      {Who: Administrator, refusal: needsAdmin},
	"notifications/test":     {Who: Administrator, refusal: needsAdmin},
	"notifications/remove":   {Who: Administrator, refusal: needsAdmin},
	"notifications/silence":  {Who: Administrator, refusal: needsAdmin},
	"notifications/drill":    {Who: Administrator, refusal: needsAdmin},

	"status":    {Who: AdminCertificateOrRBAC, Leaderless: true, refusal: needsAdmin},
	"diagnosis": {Who: AdminCertificateOrRBAC, Leaderless: true, refusal: needsAdmin},
	"backups":   {Who: AdminCertificateOrRBAC, Leaderless: true, refusal: needsAdmin},

	"faults":  {Who: RBAC, Leaderless: true},
	"faults/": {Who: RBAC, Leaderless: true},
	"access":  {Who: RBAC},
	"access/": {Who: RBAC},

	"findings":      {Who: Authenticated, Leaderless: true},
	"backendcheck":  {Who: Authenticated, Leaderless: true},
	"history":       {Who: Authenticated, Leaderless: true},
	"history/notes": {Who: Authenticated},
}

// For returns the rule of a path. A path without a row has the zero Rule, which admits nobody.
func For(path string) Rule {
	name, isOwn := strings.CutPrefix(path, wire.PathPrefix)
	if !isOwn {
		return Rule{}
	}
	if rule, found := table[name]; found {
		return rule
	}
	for row, rule := range table {
		if strings.HasSuffix(row, "/") && strings.HasPrefix(name, row) {
			return rule
		}
	}
	return Rule{}
}
