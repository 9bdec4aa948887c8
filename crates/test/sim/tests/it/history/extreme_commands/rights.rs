//! Random changes of definitions, roles and sequences.

use daybook_command::*;
use daybook_handle::{Definition, PUBLIC_SCHEMA};

use super::fields::Generator;

impl Generator {
    pub fn role(&mut self) -> String {
        if self.usually(true, &[false]) { "role".to_owned() } else { self.text() }
    }

    pub fn alter_members(&mut self) -> AlterMembers {
        AlterMembers {
            role: self.role(),
            remove: self.list(Self::text),
            add: self.list(|this| (this.text(), this.flag())),
        }
    }

    pub fn set_limits(&mut self) -> SetLimits {
        let values = self.list(|this| (this.usually(Limit::Memory, Limit::ALL), this.option(|this| this.u64(1))));
        SetLimits { name: self.role(), values }
    }

    pub fn lease(&mut self) -> LeaseId {
        let definition = self.sink_id();
        LeaseId { definition, altered: definition.created, number: self.u64(0) }
    }

    pub fn lock_holder(&mut self) -> LockHolder {
        let since = self.option(|own| daybook_types::Lsn(own.u64(1)));
        LockHolder { id: self.u64(1), since, version: self.u64(1) }
    }

    pub fn hold_advisory_locks(&mut self) -> HoldAdvisoryLocks {
        HoldAdvisoryLocks {
            holder: self.lock_holder(),
            node: daybook_types::NodeId(self.i32(1) as u32),
            pid: self.i32(1),
            user: self.text(),
            locks: self.list(|own| AdvisoryLock { key: own.i64(1), is_pair: own.flag(), is_shared: own.flag() }),
        }
    }

    pub fn reserve_values(&mut self) -> ReserveValues {
        ReserveValues {
            definition: self.sink_id(),
            column: self.text(),
            start: self.i64(1),
            increment: self.i64(1),
            limit: self.i64(99),
            count: self.i32(9) as u32,
        }
    }

    pub fn definition_change(&mut self) -> DefinitionChange {
        let name = if self.usually(true, &[false]) { self.text() } else { PUBLIC_SCHEMA.to_owned() };
        let grantee = self.option(Self::role).map_or(Grantee::Public, Grantee::Named);
        let privileges = self.list(|this| this.pick(Privilege::ALL));

        match self.pick(&Vec::from_iter(0..12)) {
            0 => DefinitionChange::Create(self.create_definition()),
            1 => DefinitionChange::Alter(self.alter_definition()),
            2 => DefinitionChange::Drop(self.drop_definition()),
            3..=5 => DefinitionChange::Move { name, to: self.text() },
            6 => DefinitionChange::SetOwner { name, owner: self.option(Self::role), must_exist: self.flag() },
            7 => DefinitionChange::Grant { name, grantee, privileges, must_exist: self.flag() },
            8 => DefinitionChange::Revoke { name, grantee, privileges },
            9 => DefinitionChange::SetProperty {
                name,
                key: self.text(),
                value: self.option(Self::text),
                must_exist: self.list(Self::role),
            },
            10 => {
                let value = self.option(|this| SequenceValue { value: this.i64(1), is_called: this.flag() });
                DefinitionChange::SetSequence { name, column: self.text(), value }
            }
            _ => DefinitionChange::ExpectId { name, id: self.sink_id() },
        }
    }

    fn sink_id(&self) -> DefinitionId {
        Definition::new(DefinitionKind::Sink, "sink".to_owned(), String::new(), self.sink_created).id
    }
}
