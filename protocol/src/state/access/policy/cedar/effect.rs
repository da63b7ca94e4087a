//! Static analysis of a statement: whom it may concern, and which groups and roles make it apply.

use std::collections::BTreeSet;

use cedar_policy::{EntityUid, PrincipalConstraint};
use serde_json::Value;

use super::{Statement, Waiver, impossible};
use crate::base::id::Name;
use crate::base::table::StoreFault;

/// A group or role that a principal can be in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Membership {
    Group(String),
    Role(String),
}

impl Membership {
    fn new(kind: &str, id: &str) -> Option<Self> {
        match kind {
            "Group" => Some(Self::Group(id.to_owned())),
            "Role" => Some(Self::Role(id.to_owned())),
            _ => None,
        }
    }

    /// Parses an entity in Cedar's JSON syntax, `{"type": …, "id": …}`.
    fn of(entity: &Value) -> Option<Self> {
        Self::new(entity.get("type")?.as_str()?, entity.get("id")?.as_str()?)
    }

    /// Parses an expression that is an entity literal.
    fn of_literal(expression: &Value) -> Option<Self> {
        Self::of(expression.pointer("/Value/__entity")?)
    }
}

/// A statement, analysed so that it can be compared with another, and tested against a change of memberships.
#[derive(Clone)]
pub(crate) struct Effect {
    statement: Statement,
    /// The statement's syntax tree, without annotations.
    tree: Value,
    /// The memberships whose presence may make the statement apply.
    applies_in: BTreeSet<Membership>,
    /// The memberships whose absence may make the statement apply.
    applies_outside: BTreeSet<Membership>,
}

impl Effect {
    pub(in crate::state::access::policy) fn of(statement: Statement) -> Result<Self, StoreFault> {
        let mut tree = statement.policy.to_json().map_err(|error| impossible(&error))?;
        tree.as_object_mut().and_then(|fields| fields.remove("annotations"));
        let mut effect =
            Self { statement, tree: Value::Null, applies_in: BTreeSet::new(), applies_outside: BTreeSet::new() };
        let in_scope = ["/principal/entity", "/principal/in/entity"].map(|pointer| tree.pointer(pointer));
        effect.applies_in.extend(in_scope.into_iter().flatten().filter_map(Membership::of));
        for condition in tree.get("conditions").and_then(Value::as_array).into_iter().flatten() {
            let is_positive = condition.get("kind").is_some_and(|kind| kind == "when");
            condition.get("body").into_iter().for_each(|body| effect.visit(body, is_positive));
        }
        Ok(Self { tree, ..effect })
    }

    /// Follows the operators that preserve or reverse a truth value, down to `principal in …`.
    fn visit(&mut self, expression: &Value, is_positive: bool) {
        if let Some(operand) = expression.pointer("/!/arg") {
            self.visit(operand, !is_positive);
        } else if let Some(operands) = expression.get("&&").or(expression.get("||")).and_then(Value::as_object) {
            operands.values().for_each(|operand| self.visit(operand, is_positive));
        } else if let Some(memberships) = tested_memberships(expression) {
            if is_positive { &mut self.applies_in } else { &mut self.applies_outside }.extend(memberships);
        } else {
            self.visit_opaque(expression);
        }
    }

    /// Visits an expression whose logic is not analysed. Each membership in it counts in both directions.
    fn visit_opaque(&mut self, expression: &Value) {
        match expression {
            _ if let Some(membership) = Membership::of(expression) => {
                self.applies_in.insert(membership.clone());
                self.applies_outside.insert(membership);
            }
            Value::Object(fields) => fields.values().for_each(|field| self.visit_opaque(field)),
            Value::Array(items) => items.iter().for_each(|item| self.visit_opaque(item)),
            _ => {}
        }
    }

    pub(crate) fn is_forbid(&self) -> bool {
        self.statement.policy.effect() == cedar_policy::Effect::Forbid
    }

    /// Whether the statement's scope includes a principal, on some resource.
    pub(crate) fn may_concern(&self, name: &Name, memberships: &BTreeSet<Membership>, is_login: bool) -> bool {
        let is_in_scope = match &self.statement.principal {
            PrincipalConstraint::Any | PrincipalConstraint::Is(_) => true,
            PrincipalConstraint::Eq(entity)
            | PrincipalConstraint::In(entity)
            | PrincipalConstraint::IsIn(_, entity) => is_principal_in(entity, name, memberships),
        };
        is_in_scope && (!is_login || self.statement.applies_to_logins())
    }

    /// Whether the statement may newly apply to a principal that gains the memberships `joined` and loses `left`.
    pub(crate) fn may_start_to_apply(&self, joined: &BTreeSet<Membership>, left: &BTreeSet<Membership>) -> bool {
        !self.applies_in.is_disjoint(joined) || !self.applies_outside.is_disjoint(left)
    }

    /// Whether two statements decide every request alike. The schema matters, because a `permit` covers only the
    /// actions of its own schema.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.tree == other.tree
            && self.valid_waiver() == other.valid_waiver()
            && (self.is_forbid() || std::ptr::eq(self.statement.language, other.statement.language))
    }

    fn valid_waiver(&self) -> Option<&Waiver> {
        self.statement.waiver.as_ref()?.as_ref().ok()
    }
}

/// Whether `entity` is the principal `name` itself, or one of its groups or roles.
fn is_principal_in(entity: &EntityUid, name: &Name, memberships: &BTreeSet<Membership>) -> bool {
    match Membership::new(entity.type_name().basename(), entity.id().unescaped()) {
        Some(membership) => memberships.contains(&membership),
        None => entity.id().unescaped() == name.as_str(),
    }
}

/// The groups and roles in `principal in ENTITY` or `principal in [ENTITY, …]`.
fn tested_memberships(expression: &Value) -> Option<Vec<Membership>> {
    if expression.pointer("/in/left/Var")? != "principal" {
        return None;
    }
    let right = expression.pointer("/in/right")?;
    match right.get("Set").and_then(Value::as_array) {
        Some(items) => items.iter().map(Membership::of_literal).collect(),
        None => Some(vec![Membership::of_literal(right)?]),
    }
}
