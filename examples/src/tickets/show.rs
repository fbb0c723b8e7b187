//! The show entity: its seats and the orders that hold them.

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};
use waltz_client::Entity;

use super::Order;

/// Why an order has no ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// No seat is free.
    SoldOut,
    /// It was not paid, was refunded, or was never made.
    NoTicket,
}

/// How far an order is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// It has a seat, and is to be paid.
    Reserved,
    /// It is paid.
    Sold,
    /// It is to be refunded.
    Returned,
    /// Its seat is free again.
    Released,
}

impl Stage {
    /// Whether money has to move.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Reserved | Self::Returned)
    }
}

/// What an order has.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Ticket {
    /// Who pays.
    pub customer: String,
    /// The seat.
    pub seat: u32,
    /// How far it is.
    pub stage: Stage,
}

/// What happens to a show.
#[derive(Debug, Serialize, Deserialize)]
pub enum ShowChange {
    /// It has so many seats at this price.
    Announced(u32, i64),
    /// An order of this customer takes a seat.
    Reserved(Order, String, u32),
    /// An order comes to a stage.
    Moved(Order, Stage),
}

/// A show. Its collections are persistent, so a clone shares them instead of copying every seat.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Show {
    /// What a seat costs; 0 until it is announced.
    pub price: i64,
    free: RedBlackTreeSetSync<u32>,
    tickets: RedBlackTreeMapSync<Order, Ticket>,
}

impl Entity for Show {
    const KIND: &str = "show";
    type Change = ShowChange;

    fn apply(&mut self, change: &ShowChange) {
        match *change {
            ShowChange::Announced(seats, price) => {
                (self.free, self.price) = ((1..=seats).collect(), price)
            }
            ShowChange::Reserved(order, ref customer, seat) => {
                self.free.remove_mut(&seat);
                let customer = customer.clone();
                let stage = Stage::Reserved;
                self.tickets.insert_mut(order, Ticket { customer, seat, stage });
            }
            ShowChange::Moved(order, stage) => {
                let Some(ticket) = self.tickets.get_mut(&order) else { return };
                ticket.stage = stage;
                if stage == Stage::Released {
                    self.free.insert_mut(ticket.seat);
                }
            }
        }
    }
}

/// Changes, and nothing to tell.
type Changes = (Vec<ShowChange>, ());

impl Show {
    /// Announces it, once.
    pub fn announce(&self, seats: u32, price: i64) -> Changes {
        (Vec::from_iter((self.price == 0).then_some(ShowChange::Announced(seats, price))), ())
    }

    /// Gives an order the first free seat, unless it had one.
    ///
    /// # Errors
    /// When none is free.
    pub fn reserve(&self, order: Order, customer: &str) -> Result<Changes, Refusal> {
        if self.tickets.contains_key(&order) {
            return Ok((vec![], ()));
        }
        let seat = *self.free.first().ok_or(Refusal::SoldOut)?;
        Ok((vec![ShowChange::Reserved(order, customer.to_owned(), seat)], ()))
    }

    /// Takes a ticket back.
    ///
    /// # Errors
    /// When the order has none.
    pub fn give_back(&self, order: Order) -> Result<Changes, Refusal> {
        match self.stage(order) {
            Some(Stage::Sold) => Ok((vec![ShowChange::Moved(order, Stage::Returned)], ())),
            Some(Stage::Returned) => Ok((vec![], ())),
            _ => Err(Refusal::NoTicket),
        }
    }

    /// Notes what became of the money, if the order is still at the stage that it was moved for.
    pub fn settle(&self, order: Order, stage: Stage, is_paid: bool) -> Changes {
        let next = ShowChange::Moved(order, if is_paid { Stage::Sold } else { Stage::Released });
        (Vec::from_iter((self.stage(order) == Some(stage)).then_some(next)), ())
    }

    /// What an order has.
    pub fn ticket(&self, order: Order) -> Option<Ticket> {
        self.tickets.get(&order).cloned()
    }

    /// The seat that an order has paid for.
    ///
    /// # Errors
    /// When there is none.
    pub fn seat_of(&self, order: Order) -> Result<u32, Refusal> {
        let sold = self.tickets.get(&order).filter(|ticket| ticket.stage == Stage::Sold);
        sold.map(|ticket| ticket.seat).ok_or(Refusal::NoTicket)
    }

    /// The orders whose money has to move.
    pub fn open_orders(&self) -> Vec<Order> {
        let open = self.tickets.iter().filter(|(_, ticket)| ticket.stage.is_open());
        open.map(|(order, _)| *order).collect()
    }

    fn stage(&self, order: Order) -> Option<Stage> {
        self.tickets.get(&order).map(|ticket| ticket.stage)
    }
}
