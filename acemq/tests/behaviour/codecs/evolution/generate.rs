//! Random schemas, changes and values.

use std::mem;

use fastrand::Rng;

use super::model::{Datum, Field, Record, Type};

const MILLIS: &str = "timestamp-millis";
const MICROS: &str = "timestamp-micros";

pub(super) struct Generator {
    rng: Rng,
    names: u32,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::with_seed(seed), names: 0 }
    }

    /// Returns two schemas that are one to three changes apart.
    pub(super) fn pair(&mut self) -> (Type, Type) {
        let old = self.record(2);
        let mut new = old.clone();
        for _ in 0..self.rng.u8(1..=3) {
            self.change_record(&mut new);
        }
        (Type::Record(old), Type::Record(new))
    }

    pub(super) fn value(&mut self, of_type: &Type) -> Datum {
        match of_type {
            Type::Null => Datum::Null,
            Type::Long if self.rng.bool() => Datum::Integer(self.rng.i64(1 << 32..1 << 40)),
            Type::Int | Type::Long | Type::Time(_) => Datum::Integer(self.rng.i64(0..10_000)),
            Type::Double => Datum::Double(f64::from(self.rng.u8(..)) + 0.25),
            Type::Text => Datum::Text(self.rng.u16(..).to_string()),
            Type::Decimal(_) => Datum::Bytes(vec![self.rng.u8(2..128)]),
            Type::Enum { symbols, .. } => Datum::Symbol(symbols[self.rng.usize(..symbols.len())]),
            Type::List(items) => {
                Datum::List((0..self.rng.u8(1..3)).map(|_| self.value(items)).collect())
            }
            Type::Union(branches) => {
                let branch = self.rng.usize(..branches.len());
                self.value(&branches[branch])
            }
            Type::Record(Record { name, fields, .. }) => {
                let values = fields.iter().map(|field| (field.name, self.value(&field.of_type)));
                Datum::Record(name, values.collect())
            }
        }
    }

    /// Returns a new name. serde needs it to be static.
    fn name(&mut self) -> &'static str {
        self.names += 1;
        format!("n{}", self.names).leak()
    }

    fn record(&mut self, depth: u8) -> Record {
        let fields = (0..self.rng.u8(1..=depth + 2)).map(|_| self.field(depth)).collect();
        Record { name: self.name(), aliases: Vec::new(), fields }
    }

    fn field(&mut self, depth: u8) -> Field {
        let of_type = match (self.rng.u8(..5), self.any_type(depth)) {
            (0, Type::Union(branches)) => Type::Union([vec![Type::Null], branches].concat()),
            (_, union @ Type::Union(_)) => union,
            (0, of_type) => Type::Union(vec![Type::Null, of_type]),
            (1, of_type) => Type::Union(vec![of_type, Type::Null]),
            (_, of_type) => of_type,
        };
        Field { name: self.name(), aliases: Vec::new(), of_type, has_default: self.rng.bool() }
    }

    fn any_type(&mut self, depth: u8) -> Type {
        match self.rng.u8(..if depth == 0 { 7 } else { 11 }) {
            0 => Type::Int,
            1 => Type::Long,
            2 => Type::Double,
            3 => Type::Text,
            4 => Type::Time(MILLIS),
            5 => Type::Decimal(2),
            6 => {
                let symbols = vec![self.name(), self.name()];
                Type::Enum { name: self.name(), symbols, has_default: self.rng.bool() }
            }
            7 => Type::List(Box::new(self.any_type(depth - 1))),
            8 => Type::Record(self.record(depth - 1)),
            // Records with the same fields, which only their names tell apart.
            _ => {
                let record = self.record(0);
                let twin = Record { name: self.name(), ..self.copy(&record) };
                Type::Union(vec![Type::Record(record), Type::Record(twin)])
            }
        }
    }

    /// Copies a record of scalars. An enum can be defined only once, so it is renamed.
    fn copy(&mut self, record: &Record) -> Record {
        let mut copy = record.clone();
        for field in &mut copy.fields {
            let types = match &mut field.of_type {
                Type::Union(branches) => branches.as_mut_slice(),
                of_type => std::slice::from_mut(of_type),
            };
            for of_type in types {
                if let Type::Enum { name, .. } = of_type {
                    *name = self.name();
                }
            }
        }
        copy
    }

    fn change_record(&mut self, record: &mut Record) {
        let fields = &mut record.fields;
        let at = self.rng.usize(..fields.len());
        match self.rng.u8(..12) {
            0 | 1 => fields.insert(at, self.field(0)),
            2 if fields.len() > 1 => drop(fields.remove(at)),
            3 if fields.len() > 1 => fields.rotate_left(1),
            4 | 5 => {
                let Field { name, aliases, .. } = &mut fields[at];
                aliases.push(mem::replace(name, self.name()));
            }
            6 if !matches!(fields[at].of_type, Type::Union(_)) => {
                fields[at].of_type = Type::Union(vec![fields[at].of_type.clone(), Type::Null]);
            }
            _ => self.change_type(&mut fields[at].of_type),
        }
    }

    fn change_type(&mut self, of_type: &mut Type) {
        match of_type {
            Type::Int if self.rng.bool() => *of_type = Type::Long,
            Type::Int | Type::Long => *of_type = Type::Double,
            Type::Null | Type::Double => *of_type = Type::Text,
            Type::Text => *of_type = Type::Double,
            Type::Time(unit) => *unit = if *unit == MILLIS { MICROS } else { MILLIS },
            Type::Decimal(scale) => *scale += 1,
            Type::Enum { symbols, .. } => symbols.insert(1, self.name()),
            Type::List(items) => self.change_type(items),
            Type::Record(record) => self.change_record(record),
            Type::Union(branches) => self.change_union(branches),
        }
    }

    fn change_union(&mut self, branches: &mut Vec<Type>) {
        let values = Vec::from_iter((0..branches.len()).filter(|at| branches[*at] != Type::Null));
        let at = values[self.rng.usize(..values.len())];
        match (self.rng.u8(..6), &mut branches[at]) {
            (0, _) => branches.reverse(),
            (1, Type::Record(record)) => {
                record.aliases.push(mem::replace(&mut record.name, self.name()));
            }
            (2 | 3, Type::Record(record)) if values.len() > 1 => {
                (record.name, record.aliases) = (self.name(), Vec::new());
            }
            (4, _) if values.len() > 1 => branches.insert(at, Type::Record(self.record(0))),
            (_, branch) => self.change_type(branch),
        }
    }
}
